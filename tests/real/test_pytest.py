"""pytest with xdist: `-n` starts processes that run the tests."""

import os
import unittest

from real_program import RealProgram


class Pytest(RealProgram):
    programs = ("pytest",)
    project = "pytest"
    varying = r"in \d+\.\d+s|^[.F]+ +(?=\[)|\[gw\d\]"  # times, and which process ran which test

    def test_pytest_gives_the_same_result_as_outside(self) -> None:
        ended = self.assert_same("pytest -q -n 2 -p no:cacheprovider -k square", files=False)
        self.assertIn("20 passed", ended.stdout)

    def test_pytest_with_a_failed_test_gives_the_same_result_as_outside(self) -> None:
        ended = self.assert_same("pytest -q -n 2 -p no:cacheprovider -k 'square or broken'", code=1, files=False)
        self.assertIn("1 failed, 20 passed", ended.stdout)

    def test_pytest_evicted_runs_again_and_cancelled_leaves_nothing(self) -> None:
        run = "pytest -n 2 -p no:cacheprovider -k endless"
        job = self.cluster.submit({"tests": {"run": run}}, self.workdir)
        self.cluster.printed(job, "2 workers [2 items]")
        self.evict(job, "notice", "--in", "20s")
        self.cluster.printed(job, "2 workers [2 items]", 2)
        self.assert_cancel_leaves_nothing(job)


class PytestAuto(RealProgram):
    programs = ("pytest",)
    project = "pytest"
    options = ("--workers", "1")  # it offers the CPUs that the machine has, so tasks get their own

    @unittest.skipIf(len(os.sched_getaffinity(0)) < 2, "this machine has only one CPU")
    def test_pytest_auto_starts_one_process_for_each_cpu_of_the_task(self) -> None:
        run = "pytest -n auto -p no:cacheprovider -k square"
        job = self.cluster.submit({"tests": {"run": run, "resources": {"cpus": 1}}}, self.workdir)
        self.assertEqual(self.cluster.end(job), 0, self.cluster.logs(job))
        self.assertIn("1 worker [20 items]", self.cluster.logs(job))


if __name__ == "__main__":
    unittest.main()
