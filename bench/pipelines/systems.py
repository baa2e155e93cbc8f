"""Starts each system of the comparison on loopback, and runs the pipeline in it. Each runs two steps at a time."""

import contextlib
import json
import os
import re
import shutil
import signal
import socket
import sqlite3
import subprocess
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
REPOSITORY = HERE.parent.parent
SLOTS = 2
# Dates of a backfill that run at a time. More would add no work to the slots, but some to a scheduler.
DATES = 4
# Seconds for a start or a run, and for a backfill.
PATIENCE = 600
BACKFILL_PATIENCE = 3600


def free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


def http(url: str, body: object = None, token: str = "", method: str | None = None) -> Any:
    """A request without a proxy; by default a GET, or a POST of `body`."""
    headers = {"Content-Type": "application/json"} | ({"Authorization": f"Bearer {token}"} if token else {})
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(url, data, headers, method=method)
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=60) as answer:
        return json.load(answer)


def virtual_environment(name: str) -> Path:
    made = subprocess.run([REPOSITORY / "scripts/python-env.sh", name], check=True, stdout=subprocess.PIPE, text=True)
    return Path(made.stdout.strip())


class System:
    """A system with a copy of the example in `work`. Its processes have a home of their own."""

    title = ""
    # The files that a user writes, besides the step scripts.
    sources: tuple[str, ...] = ()

    def __init__(self, top: Path) -> None:
        self.top, self.work = top, top / "work"
        shutil.copytree(REPOSITORY / "examples/pipeline", self.work)
        for name in self.sources:
            shutil.copy(HERE / name, self.work)
        # All systems run the steps with the same interpreter.
        path = f"{Path(sys.executable).resolve().parent}:{os.environ['PATH']}"
        self.env = {"HOME": str(top), "PATH": path, "LANG": "C.UTF-8", "DO_NOT_TRACK": "1"}
        self.daemons: list[subprocess.Popen[bytes]] = []

    def start(self) -> str:
        """Starts the system, runs the pipeline once to warm it up, and returns its version."""
        raise NotImplementedError

    def run(self, date: str) -> list[str]:
        """Runs the pipeline for a date, also again. Returns a name for each step that was executed."""
        raise NotImplementedError

    def violation(self, date: str) -> str:
        """Runs the pipeline, which has to fail at the contract. Returns the message."""
        raise NotImplementedError

    def backfill(self, dates: list[str]) -> None:
        """Runs the pipeline for consecutive dates, all of which have to succeed."""
        raise NotImplementedError

    def daemon(self, *command: str | Path) -> None:
        with open(self.top / "daemons.log", "ab") as log:
            options: dict[str, Any] = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
            self.daemons.append(
                subprocess.Popen(command, cwd=self.top, env=self.env, start_new_session=True, **options)
            )

    def call(self, *command: str | Path, fails: bool = False) -> subprocess.CompletedProcess[str]:
        options: dict[str, Any] = {"capture_output": True, "text": True, "timeout": BACKFILL_PATIENCE}
        done = subprocess.run(command, cwd=self.work, env=self.env, check=False, **options)
        if (done.returncode != 0) != fails:
            raise RuntimeError(f"{command} ended with {done.returncode}: {done.stderr[-2000:]}")
        return done

    def until(self, what: str, look: Callable[[], Any], patience: int = PATIENCE) -> Any:
        """The first true result of `look`. Errors of connections and commands count as false."""
        deadline, last = time.monotonic() + patience, ""
        while time.monotonic() < deadline and all(daemon.poll() is None for daemon in self.daemons):
            try:
                if found := look():
                    return found
            except (OSError, RuntimeError, sqlite3.OperationalError) as error:
                last = f": {error}"
            time.sleep(0.1)
        log = (self.top / "daemons.log").read_text(errors="replace")[-3000:]
        raise RuntimeError(f"{self.title}: gave up waiting for {what}{last}\n{log}")

    def stop(self) -> None:
        for daemon in self.daemons:
            daemon.terminate()
        for daemon in self.daemons:
            with contextlib.suppress(subprocess.TimeoutExpired):
                daemon.wait(30)
            with contextlib.suppress(ProcessLookupError):
                os.killpg(daemon.pid, signal.SIGKILL)


def message(pattern: str, text: str) -> str:
    found = re.search(pattern, text, re.DOTALL)
    if not found:
        raise RuntimeError(f"the run did not fail at the contract:\n{text[-2000:]}")
    return " ".join(found[0].split())


# The message of pydantic, without the type of the error and the link to its documentation.
PYDANTIC = r"1 validation error for .*?(?=\s*\[type=)"


class Muster(System):
    title = "Muster"
    sources = ("houses_muster.yaml",)
    program = REPOSITORY / "target/release/muster"

    def document(self, *words: str) -> Any:
        return json.loads(self.call(self.program, *words, "--output", "json").stdout)

    def start(self) -> str:
        listen = f"127.0.0.1:{free_port()}"
        self.daemon(self.program, "dev", "--data-dir", self.top / "data", "--listen", listen, "--cpus", str(SLOTS))
        self.until("a worker", lambda: self.document("workers")["workers"])
        self.run("2025-01-01")
        return self.call(self.program, "--version").stdout.split()[1]

    def submit(self, date: str, fails: bool = False) -> subprocess.CompletedProcess[str]:
        self.call(self.program, "job", "put", "job.yaml")
        return self.call(self.program, "submit", "@houses", "--date", date, "--wait", fails=fails)

    def run(self, date: str) -> list[str]:
        job = self.submit(date).stdout.strip()
        return [task["name"] for task in self.document("show", job)["tasks"] for _ in task["attempts"]]

    def violation(self, date: str) -> str:
        return message(r"houses\.csv, row [^\n]*", self.submit(date, fails=True).stderr)

    def backfill(self, dates: list[str]) -> None:
        last = self.document("ps", "--limit", "1")["jobs"][0]["id"]
        self.call(self.program, "job", "put", "job.yaml")
        span = ("--from", dates[0], "--to", dates[-1])
        self.call(self.program, "backfill", "houses", *span, "--max-running", str(DATES))

        def submitted() -> list[str]:
            jobs = self.document("ps", "--limit", str(len(dates)))["jobs"]
            return [str(job["id"]) for job in jobs] if all(job["id"] > last for job in jobs) else []

        for job in self.until("the last job", submitted, BACKFILL_PATIENCE):
            self.call(self.program, "wait", job)


class Airflow(System):
    """LocalExecutor and SQLite, as `airflow standalone` has them. That command would listen on all addresses."""

    title = "Airflow"
    sources = ("houses_airflow.py", "contract.py")

    def start(self) -> str:
        programs, port = virtual_environment("airflow"), free_port()
        self.url = f"http://127.0.0.1:{port}"
        (self.work / ".airflowignore").write_text("data/\n")
        self.env |= {
            "PATH": f"{self.env['PATH']}:{programs}",
            "SCARF_ANALYTICS": "false",
            "AIRFLOW_HOME": str(self.top),
            "AIRFLOW__API__HOST": "127.0.0.1",
            "AIRFLOW__API__PORT": str(port),
            "AIRFLOW__API__BASE_URL": self.url,
            "AIRFLOW__CORE__DAGS_FOLDER": str(self.work),
            "AIRFLOW__CORE__DAGS_ARE_PAUSED_AT_CREATION": "False",
            "AIRFLOW__CORE__LOAD_EXAMPLES": "False",
            "AIRFLOW__CORE__PARALLELISM": str(SLOTS),
            "AIRFLOW__CORE__SIMPLE_AUTH_MANAGER_ALL_ADMINS": "True",
            # After the default of 5 s, a wait for the lock of SQLite would end the scheduler.
            "AIRFLOW__DATABASE__SQL_ALCHEMY_CONN": f"sqlite:///{self.top}/airflow.db?timeout=60",
            # The default of 1 s would be most of the time of these short steps.
            "AIRFLOW__SCHEDULER__SCHEDULER_IDLE_SLEEP_TIME": "0.2",
        }
        airflow = programs / "airflow"
        self.call(airflow, "db", "migrate")
        self.daemon(airflow, "api-server")
        self.token = self.until("the API server", lambda: http(f"{self.url}/auth/token")["access_token"])
        self.daemon(airflow, "dag-processor")
        self.daemon(airflow, "scheduler", "--skip-serve-logs")
        # The schedule runs its most recent date at once.
        self.wait("run_type = 'scheduled'", 1, "success")
        return str(self.api("version")["version"])

    def api(self, path: str, body: object = None, method: str | None = None) -> Any:
        return http(f"{self.url}/api/v2/{path}", body, self.token, method)

    def query(self, statement: str) -> list[str]:
        """Reads the database, which takes less time from Airflow than its API would."""
        with contextlib.closing(sqlite3.connect(f"file:{self.top}/airflow.db?mode=ro", uri=True)) as database:
            return [row[0] for row in database.execute(statement)]

    def wait(self, which: str, count: int, expected: str) -> None:
        def ended() -> list[str]:
            states = self.query(f"select state from dag_run where {which} and state in ('success', 'failed')")
            return states if len(states) == count else []

        states = self.until(f"the runs with {which}", ended, BACKFILL_PATIENCE if count > 1 else PATIENCE)
        if set(states) != {expected}:
            raise RuntimeError(f"the runs with {which} ended as {states}; see {self.top}/logs")

    def trigger(self, date: str, expected: str) -> None:
        if self.query(f"select run_id from dag_run where run_id = '{date}'"):
            self.api(f"dags/houses/dagRuns/{date}/clear", {"dry_run": False})
        else:
            self.api("dags/houses/dagRuns", {"dag_run_id": date, "logical_date": f"{date}T03:00:00Z"})
        self.wait(f"run_id = '{date}'", 1, expected)

    def run(self, date: str) -> list[str]:
        begun = time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime())
        self.trigger(date, "success")
        ran = f"run_id = '{date}' and start_date >= '{begun}' and task_id != 'check'"
        return self.query(f"select task_id from task_instance where {ran} order by start_date")

    def violation(self, date: str) -> str:
        self.trigger(date, "failed")
        log = (self.top / f"logs/dag_id=houses/run_id={date}/task_id=check/attempt=1.log").read_text()
        return message(PYDANTIC, log.replace("\\n", "\n"))

    def backfill(self, dates: list[str]) -> None:
        span = {"from_date": f"{dates[0]}T00:00:00Z", "to_date": f"{dates[-1]}T23:59:59Z"}
        # With SQLite, the creation is undone and answered with 503 if another process writes meanwhile. Without
        # the pause, the scheduler would start the first runs while the others are created.
        self.api("dags/houses", {"is_paused": True}, "PATCH")
        for tries_left in reversed(range(10)):
            try:
                self.api("backfills", {"dag_id": "houses", "max_active_runs": DATES} | span)
                break
            except urllib.error.HTTPError as error:
                if error.code != 503 or not tries_left:
                    raise
        self.api("dags/houses", {"is_paused": False}, "PATCH")
        self.wait("run_type = 'backfill'", len(dates), "success")


class Prefect(System):
    """A server with SQLite. The flow runs as a script, which is faster than a deployment."""

    title = "Prefect"
    sources = ("houses_prefect.py", "contract.py")
    threads = "PREFECT_TASKS_RUNNER_THREAD_POOL_MAX_WORKERS"

    def start(self) -> str:
        programs, port = virtual_environment("prefect"), free_port()
        self.flow = (programs / "python3", "houses_prefect.py")
        self.env |= {
            "PREFECT_HOME": str(self.top / "prefect"),
            "PREFECT_API_URL": f"http://127.0.0.1:{port}/api",
            "PREFECT_CLOUD_ENABLE_ORCHESTRATION_TELEMETRY": "false",
            "PREFECT_SERVER_ANALYTICS_ENABLED": "false",
            "PREFECT_SERVER_UI_ENABLED": "false",
            self.threads: str(SLOTS),
        }
        self.daemon(programs / "prefect", "server", "start", "--host", "127.0.0.1", "--port", str(port))
        version = self.until("the server", lambda: http(f"{self.env['PREFECT_API_URL']}/admin/version"))
        self.run("2025-01-01")
        return str(version)

    def run(self, date: str) -> list[str]:
        return re.findall(r"Task run '(\w+)' - Finished in state Completed", self.call(*self.flow, date).stderr)

    def violation(self, date: str) -> str:
        return message(PYDANTIC, self.call(*self.flow, date, fails=True).stderr)

    def backfill(self, dates: list[str]) -> None:
        # A single loop would leave a slot empty during the four steps that run alone.
        self.env[self.threads] = "1"
        shares = [dates[slot::SLOTS] for slot in range(min(SLOTS, len(dates)))]
        with ThreadPoolExecutor(SLOTS) as pool:
            list(pool.map(lambda share: self.call(*self.flow, *share), shares))


SYSTEMS: dict[str, type[System]] = {"muster": Muster, "airflow": Airflow, "prefect": Prefect}
