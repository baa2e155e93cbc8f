"""Two teams, a real MLflow server, and MLflow's client. `make test-tune` runs this. Alone:

MUSTER_BIN=target/debug/muster "$(scripts/python-env.sh tune)/python3" tests/mlflow/test_real_server.py
"""

import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
import time
import unittest
import urllib.request
from pathlib import Path

MUSTER = str(Path(os.environ.get("MUSTER_BIN", "target/debug/muster")).resolve())

# MLflow's server with a database. One rule answers as its optional login does without a permission.
SERVER = """
import os, sys
os.environ["_MLFLOW_SERVER_FILE_STORE"] = "sqlite:///runs.db"
os.environ["_MLFLOW_SERVER_ARTIFACT_ROOT"] = os.path.abspath("artifacts")
from flask import request
from mlflow.server import app

@app.before_request
def deny():
    if "locked" in request.args.get("experiment_name", ""):
        with open("denials", "a") as file:
            file.write("x")
        return "Permission denied", 403

app.run("127.0.0.1", int(sys.argv[1]))
"""

RESUMES = """
import os, sys, mlflow
with mlflow.start_run():
    mlflow.log_param("value", os.environ[sys.argv[1]])
    with mlflow.start_run(nested=True, run_name="nested"):
        pass
if os.environ["MUSTER_ATTEMPT"] == "1":
    os.system("cd $MUSTER_CHECKPOINT_DIR && echo w >w && muster checkpoint commit $PWD/w --step 1")
    sys.exit(85)
"""


def free_port():
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return probe.getsockname()[1]


def until(what, look, seconds=180):
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        try:
            if found := look():
                return found
        except OSError:
            pass
        time.sleep(0.3)
    raise AssertionError(f"waited in vain for {what}")


class RealServer(unittest.TestCase):
    @classmethod
    def start(cls, name, *command):
        with open(cls.top / f"{name}.log", "w") as log:
            process = subprocess.Popen(
                command,
                cwd=cls.top,
                env=cls.env,
                stdout=log,
                stderr=log,
                process_group=0,
            )
        cls.addClassCleanup(process.wait)
        cls.addClassCleanup(os.killpg, process.pid, signal.SIGTERM)

    @classmethod
    def muster(cls, *words):
        return subprocess.run(
            [MUSTER, *words],
            cwd=cls.top,
            check=False,
            env=cls.env,
            capture_output=True,
            text=True,
            timeout=300,
        )

    @classmethod
    def call(cls, path, **body):
        headers = {"content-type": "application/json"}
        request = urllib.request.Request(
            f"{cls.url}/api/2.0/mlflow/{path}", json.dumps(body).encode(), headers
        )
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(
            request, timeout=60
        ) as answer:
            return json.load(answer)

    @classmethod
    def setUpClass(cls):
        folder = tempfile.TemporaryDirectory(ignore_cleanup_errors=True)
        cls.addClassCleanup(folder.cleanup)
        cls.top = top = Path(folder.name)
        port = free_port()
        cls.url = f"http://127.0.0.1:{port}"
        cls.env = {
            "PATH": os.environ["PATH"],
            "HOME": str(top),
            "MLFLOW_DISABLE_TELEMETRY": "true",
        }
        cls.start("mlflow", sys.executable, "-c", SERVER, str(port))
        until("the server", lambda: cls.call("experiments/search", max_results=1))
        address = f"127.0.0.1:{free_port()}"
        (top / "member.toml").write_text(f'[mlflow]\nurl = "{cls.url}"\n')
        member = f"coordinator --config member.toml --data-dir {top}/member --bootstrap --listen {address}"
        cls.start("member", MUSTER, *member.split())
        until("the member", lambda: cls.muster("notify", "retry").returncode == 0)
        worker = f"worker --data-dir {top}/w --name w --join {address} --join-token-file member/join-token"
        options = "--isolation none --cpus 4 --peer-port 0 --label containers= --gpus= --notice-sources="
        cls.start("worker", MUSTER, *worker.split(), *options.split())
        until("the worker", lambda: cls.muster("worker", "show", "w").returncode == 0)
        for team in ("speech", "vision"):
            cls.muster("queue", "set", team, "--namespace", team).check_returncode()

    def submit(self, name, queue="speech", **task):
        """Waits for the job, and returns its exit code with all that it has printed."""
        task["env"] = {"MLFLOW_DISABLE_TELEMETRY": "true", **task.get("env", {})}
        (self.top / "job.json").write_text(
            json.dumps({"name": name, "queue": queue, "tasks": {"a": task}})
        )
        done = self.muster("submit", "job.json", "--wait")
        job = done.stdout.split()[:1]
        more = [self.muster(verb, *job) for verb in ("logs", "show")]
        return done.returncode, "".join(
            one.stdout + one.stderr for one in [done, *more]
        )

    def runs(self, name):
        experiments = self.call("experiments/search", max_results=100)["experiments"]
        ids = [one["experiment_id"] for one in experiments if one["name"] == name]
        return (
            self.call("runs/search", experiment_ids=ids).get("runs", []) if ids else []
        )

    def test_resume_keeps_its_run_and_its_paths(self):
        code, said = self.submit(
            "paths", run=[sys.executable, "-c", RESUMES, "MUSTER_CHECKPOINT_DIR"]
        )
        self.assertEqual(code, 0, said)
        self.assertEqual(
            [
                run["info"]["run_name"] == "nested" for run in self.runs("speech/paths")
            ].count(True),
            2,
        )

    def test_changed_parameter_gets_a_hint_that_works(self):
        run = [sys.executable, "-c", RESUMES, "MUSTER_ATTEMPT"]
        self.assertIn("`mlflow: attempt`", self.submit("changed", run=run)[1])
        code, said = self.submit("children", run=run, mlflow="attempt")
        self.assertEqual(code, 0, said)
        children = [
            run["data"]
            for run in self.runs("speech/children")
            if "#" in run["info"]["run_name"]
        ]
        self.assertEqual(
            sorted(child["params"][0]["value"] for child in children), ["1", "2"]
        )
        parents = {
            tag["value"]
            for child in children
            for tag in child["tags"]
            if tag["key"] == "mlflow.parentRunId"
        }
        self.assertEqual(len(parents), 1)

    def test_own_experiment_gets_a_hint_that_works(self):
        run = [
            sys.executable,
            "-c",
            "import mlflow; mlflow.set_experiment('own'); mlflow.start_run()",
        ]
        self.assertIn("`mlflow: none`", self.submit("selects", run=run)[1])
        code, said = self.submit(
            "untracked", run='test -z "$MLFLOW_RUN_ID"', mlflow="none"
        )
        self.assertEqual((code, self.runs("speech/untracked")), (0, []), said)

    def test_job_stays_below_its_namespace(self):
        self.submit("faces", queue="vision", run="true")
        theirs = until("the run", lambda: self.runs("vision/faces"))[0]["info"][
            "experiment_id"
        ]
        env = {"MLFLOW_EXPERIMENT_NAME": "vision/faces", "MLFLOW_EXPERIMENT_ID": theirs}
        for queue in ("speech", "default"):
            self.submit("other", queue=queue, run="true", env=env)
            self.assertEqual(len(self.runs("vision/faces")), 1)
            until("the own run", lambda queue=queue: self.runs(f"{queue}/vision/faces"))

    def test_denial_is_final_and_gets_a_note(self):
        code, said = self.submit("locked", run="true", array="0-9")
        self.assertEqual(code, 0, said)
        self.assertIn("MLflow has denied", said)
        self.assertEqual(
            self.submit("free", queue="vision", run='test -n "$MLFLOW_RUN_ID"')[0], 0
        )
        self.assertEqual((self.top / "denials").read_text(), "x" * 10)


if __name__ == "__main__":
    unittest.main()
