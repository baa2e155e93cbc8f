"""Tests of bench/counts.py and bench/pairs.py. Run them with `python3 -m unittest discover -s scripts`."""

import sys
import unittest
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "bench"))

import counts
import pairs


class Counts(unittest.TestCase):
    def test_threads_belong_to_their_process(self) -> None:
        traces = {
            1: "1.0 clone3({flags=CLONE_VM|CLONE_THREAD}, 88) = 2\n",
            2: '2.0 clone(flags=CLONE_VM|CLONE_VFORK) = 3\n2.5 open("/a", O_RDONLY) = -1 ENOENT (No such file)\n',
            3: '3.0 execve("/bin/true", [...], 0x1 /* 3 vars */) = 0\n3.1 exit_group(0)     = ?\n',
        }
        found = counts.processes({tid: counts.parse(text) for tid, text in traces.items()}, 1)
        names = [[call.name for call in calls] for calls in found]
        self.assertEqual(names, [["clone3", "clone", "open"], ["execve", "exit_group"]])

    def test_start_and_timers_do_not_count(self) -> None:
        amounts = [(0.5, 900), (1.5, 2), (2.5, 2), (2.6, 50), (3.5, 2), (4.5, 900)]
        self.assertEqual(counts.typical(amounts, [1, 2, 3, 4]), 2)

    def test_missing_and_additional_sync_fail(self) -> None:
        holds = [counts.verdict(syncs, {"at_least": 2, "at_most": 2})[1] for syncs in (1, 2, 3)]
        self.assertEqual(holds, [False, True, False])


class Pairs(unittest.TestCase):
    def test_each_row_has_a_goal_that_is_not_met_without_a_figure(self) -> None:
        self.assertIn("0 of 10 goals are met", pairs.table(pairs.ROWS, {}, {}))

    def test_figure_can_meet_its_goal_and_be_worse(self) -> None:
        row = pairs.Row(1, "size", "start", "size", at_most=30)
        table = pairs.table([row], {row: [20]}, {row: [25]})
        self.assertIn("| size | 20.00 | 25.00 | ≤ 30 | yes | 1.25 | by 25.0% |", table)

    def test_ratio_is_worse_only_beyond_two_standard_errors(self) -> None:
        self.assertEqual(pairs.compared([10, 20], [10, 16.2], True), ["0.90 ± 0.19", "no"])
        self.assertEqual(pairs.compared([10, 20], [9, 18], True), ["0.90 ± 0.00", "by 10.0%"])


if __name__ == "__main__":
    unittest.main()
