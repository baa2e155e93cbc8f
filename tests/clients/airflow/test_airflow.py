"""examples/airflow with the real Airflow, which `scripts/suites/test-clients.sh` installs."""

import json
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile
import threading
import unittest
import uuid
from datetime import UTC, datetime
from types import SimpleNamespace
from typing import Any
from unittest import mock

import certifi
import httpx
from cluster import REPOSITORY, Cluster, until

# Airflow reads these settings when it is imported.
HOME = pathlib.Path(tempfile.mkdtemp(prefix="ma"))
EXAMPLE = REPOSITORY / "examples/airflow"
os.environ |= {
    "AIRFLOW_HOME": str(HOME),
    "AIRFLOW__CORE__DAGS_FOLDER": str(EXAMPLE),
    "AIRFLOW__CORE__LOAD_EXAMPLES": "False",
}
sys.path.insert(0, str(EXAMPLE))

from muster_operator import MusterOperator, all_outputs, call  # noqa: E402


class Airflow(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        cls.addClassCleanup(shutil.rmtree, HOME, ignore_errors=True)
        cls.cluster = Cluster("--gpus", "1xH100-80GB")
        cls.addClassCleanup(cls.cluster.stop)
        host, port = cls.cluster.json("context", "show")["addresses"][0].split(":")
        token = cls.cluster.muster("context", "show", "--token").stdout.strip()
        connection = {"conn_type": "http", "host": host, "port": int(port), "password": token}
        os.environ["AIRFLOW_CONN_MUSTER_DEFAULT"] = json.dumps(connection)

    def setUp(self) -> None:
        self.begun = datetime.now(UTC)

    def operator(self, run: str) -> MusterOperator:
        return MusterOperator(task_id="train", job_file={"name": "train", "tasks": {"train": {"run": run}}})

    def context(self, run_id: str, try_number: int = 1, max_tries: int = 2) -> dict[str, Any]:
        # Airflow gives each try another ID.
        names = {"dag_id": "train", "task_id": "train", "map_index": -1, "id": uuid.uuid4()}
        instance = SimpleNamespace(**names, run_id=run_id, try_number=try_number, max_tries=max_tries)
        return {"ti": instance, "dag_run": SimpleNamespace(start_date=self.begun)}

    def test_dag_of_the_example_succeeds(self) -> None:
        subprocess.run([pathlib.Path(sys.executable).parent / "airflow", "db", "migrate"], check=True)
        from train_dag import dag

        # The second run replaces the first one, and has the same ID.
        now, runs = datetime.now(UTC), []
        for _ in range(2):
            run = dag.test(run_after=now, logical_date=now)
            self.assertEqual(run.state, "success")
            [task] = run.get_task_instances()
            [output] = task.xcom_pull(task_ids="train")
            self.assertEqual((output["name"], output["size"]), ("model", 8))
            runs.append((run.run_id, output["url"]))
        self.assertEqual(runs[0][0], runs[1][0])
        self.assertNotEqual(runs[0][1], runs[1][1], "each run has its own job")

    def test_next_try_continues_with_the_running_job(self) -> None:
        go = self.cluster.top / "go"
        run = f"until [ -e {go} ]; do sleep 0.05; done"
        tries = [self.operator(run), self.operator(run)]
        threads = []
        for number, operator in enumerate(tries, 1):
            thread = threading.Thread(target=operator.execute, args=(self.context("lost", number),))
            thread.start()
            threads.append(thread)
            until("the job", lambda operator=operator: operator.job_id)
        go.touch()
        for thread in threads:
            thread.join()
        self.assertEqual(tries[0].job_id, tries[1].job_id)

    def test_next_try_returns_the_outputs_of_a_job_that_has_succeeded(self) -> None:
        def execute(*numbers: int) -> int | None:
            operator = self.operator("true")
            operator.execute(self.context("ended", *numbers))
            return operator.job_id

        # The worker of the first try is lost before Airflow has its result.
        first = execute(1)
        self.assertEqual(execute(2), first)
        cleared = execute(3, 4)
        self.assertNotEqual(cleared, first, "a user has cleared the task")
        self.begun = datetime.now(UTC)
        self.assertNotIn(execute(1), (first, cleared), "another run with the same name")

    def test_failed_job_fails_the_try_and_runs_again(self) -> None:
        jobs = set()
        for number in (1, 2):
            operator = self.operator("exit 3")
            with self.assertRaisesRegex(RuntimeError, "failed, exit code 3"):
                operator.execute(self.context("failed", number))
            jobs.add(operator.job_id)
        self.assertEqual(len(jobs), 2)

    def test_stopped_task_cancels_the_job(self) -> None:
        operator = self.operator("sleep 600")
        ended = []

        def execute() -> None:
            with self.assertRaisesRegex(RuntimeError, "cancelled"):
                operator.execute(self.context("stopped"))
            ended.append(True)

        thread = threading.Thread(target=execute)
        thread.start()
        until("the job", lambda: operator.job_id)
        operator.on_kill()
        thread.join()
        self.assertEqual(ended, [True])

    def test_errors_of_a_proxy_are_repeated_and_then_reported(self) -> None:
        page = "<html><h1>nginx</h1></html>"
        answers = [httpx.Response(status, html=page) for status in (502, 504, 502)]
        transport = httpx.MockTransport(lambda _: answers.pop(0) if answers else httpx.Response(200, json={"id": 1}))
        with (
            httpx.Client(base_url="http://muster", transport=transport) as muster,
            mock.patch("muster_operator.PAUSES", [0, 0]),
        ):
            with self.assertRaisesRegex(RuntimeError, "GET /v1/jobs: 502 Bad Gateway"):
                call(muster, "GET", "/v1/jobs")
            answers = [httpx.Response(502, html=page)]
            self.assertEqual(call(muster, "GET", "/v1/jobs").json(), {"id": 1})

    def test_outputs_of_all_pages_are_returned(self) -> None:
        pages = {None: {"outputs": [1, 2], "next": "t[1].x"}, "t[1].x": {"outputs": [3], "next": None}}
        answer = lambda request: httpx.Response(200, json=pages[request.url.params.get("after")])  # noqa: E731
        with httpx.Client(base_url="http://muster", transport=httpx.MockTransport(answer)) as muster:
            self.assertEqual(all_outputs(muster, "/v1/jobs/1"), [1, 2, 3])

    def test_connection_with_tls_needs_no_client_certificate(self) -> None:
        for extra in ({}, {"ca": certifi.where()}):
            connection = {"conn_type": "http", "schema": "https", "host": "muster", "password": "t", "extra": extra}
            with mock.patch.dict(os.environ, AIRFLOW_CONN_PUBLIC=json.dumps(connection)):
                operator = MusterOperator(task_id="train", job_file={}, muster_conn_id="public")
                with operator._client() as muster:
                    self.assertEqual(str(muster.base_url), "https://muster:7070")


if __name__ == "__main__":
    unittest.main()
