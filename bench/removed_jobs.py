#!/usr/bin/env python3
"""Times the commands that read the results of a removed job, while the number of removed jobs grows.

Job 1 is a real training. The others are submitted, cancelled and removed by a member with `keep_jobs = "1s"`. With
--real, only so many are, and the store gets copies of the objects of job 1 for the rest.
Fails if the median of a command takes longer than a second.
"""

import argparse
import http.client
import json
import os
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from pairs import HERE
from rows import member

TRAINING = """
checkpoint: {keep: 1}
outputs: {model: {path: model.pt}}
run: |
  echo '{"step": 5, "loss": 0.25}' >> $MUSTER_METRICS_FILE
  echo weights | tee $MUSTER_CHECKPOINT_DIR/state $MUSTER_OUTPUT_DIR/model.pt
  muster checkpoint commit $MUSTER_CHECKPOINT_DIR --step 5
"""
READER = "inputs: {saved: 'checkpoint://1.main'}\nrun: ls\n"
COMMANDS = [
    "show 1",
    "compare 1",
    "artifact get 1.main.model got",
    "checkpoint get 1 got",
    "submit --hold reader.yaml",
]
CALLERS = 50
BATCH = 1_000
REMOVED_WITHIN_S = 3_600
# A member remembers a removed job for this long, so each command is timed without that help.
REMEMBERED_S = 3.1


class Caller:
    def __init__(self, port: int, token: str) -> None:
        self.connection = http.client.HTTPConnection("127.0.0.1", port, timeout=300)
        self.headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}

    def ask(self, method: str, path: str, body: object = None) -> bytes:
        self.connection.request(method, path, None if body is None else json.dumps(body), self.headers)
        answer = self.connection.getresponse()
        text = answer.read()
        if answer.status >= 300:
            sys.exit(f"error: {method} {path}: {answer.status} {text!r}")
        return text

    def submit(self, count: int) -> None:
        for _ in range(count):
            self.ask("POST", "/v1/jobs?hold=true", {"run": "true"})

    def remove_all(self) -> None:
        self.ask("POST", "/v1/jobs/cancel", {"all": True})

    def wait_for_removal(self) -> None:
        """The records of the jobs are written first, which takes longer than their submission."""
        deadline = time.monotonic() + REMOVED_WITHIN_S
        self.connection.close()
        while json.loads(self.ask("GET", "/v1/jobs?limit=1"))["jobs"]:
            if time.monotonic() > deadline:
                sys.exit(f"error: the jobs were not removed within {REMOVED_WITHIN_S} s")
            time.sleep(1)


def run(binary: str, line: str) -> None:
    ran = subprocess.run([binary, *line.split()], capture_output=True, text=True, check=False)
    if ran.returncode != 0:
        sys.exit(f"muster {line}: {ran.stderr}")


def median_seconds(binary: str, caller: Caller, line: str) -> float:
    times = []
    for _ in range(3):
        time.sleep(REMEMBERED_S)
        shutil.rmtree("got", ignore_errors=True)
        Path("got").unlink(missing_ok=True)
        began = time.perf_counter()
        if line.startswith("/"):
            caller.connection.close()
            caller.ask("GET", line)
        else:
            run(binary, line)
        times.append(time.perf_counter() - began)
    return statistics.median(times)


def add_copies(ids: range) -> None:
    """Gives each of these jobs rows, a log and a checkpoint in the store."""
    store = Path("data/store")
    rows = (store / "jobs" / f"{0:012}" / "1").read_bytes()
    for job in ids:
        for key in (f"jobs/{job - job % 1_000:012}/{job}", f"logs/{job}/copy", f"checkpoints/{job}/copy"):
            (store / key).parent.mkdir(exist_ok=True)
            (store / key).write_bytes(rows if key.startswith("jobs") else b"")


def measure(binary: str, port: int, jobs: int, real: int) -> bool:
    """Returns whether each command has been fast enough."""
    Path("train.yaml").write_text(TRAINING)
    Path("reader.yaml").write_text(READER)
    run(binary, "submit train.yaml --wait")
    create = [binary, "token", "create", "--user", "bench", "--role", "admin"]
    token = subprocess.run(create, capture_output=True, text=True, check=True).stdout.strip()
    caller = Caller(port, token)
    medians: dict[str, list[float]] = {}
    for count in (0, jobs):
        for _ in range(min(count, real) // BATCH):
            with ThreadPoolExecutor(CALLERS) as pool:
                list(pool.map(lambda _: Caller(port, token).submit(BATCH // CALLERS), range(CALLERS)))
            Caller(port, token).remove_all()
        caller.wait_for_removal()
        add_copies(range(1_000_000, 1_000_000 + count - real))
        for line in [*COMMANDS, "/jobs/1"]:
            medians.setdefault(line, []).append(median_seconds(binary, caller, line))
    recorded = [path.stat().st_size for path in Path("data/store/jobs").glob("0*/*")]
    print(f"{len(recorded):,} removed jobs, {statistics.mean(recorded):.0f} bytes each")
    for line, (few, many) in medians.items():
        print(f"{line}: {few:.3f} s with one removed job, {many:.3f} s with all")
    return all(many < 1 for _, many in medians.values())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--jobs", type=int, default=200_000)
    parser.add_argument("--real", type=int, default=200_000)
    parser.add_argument("--ours", type=os.path.abspath, default=str(HERE.parent / "target/release/muster"))
    args = parser.parse_args()
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    with tempfile.TemporaryDirectory() as folder:
        os.chdir(folder)
        for name in [name for name in os.environ if name.startswith("MUSTER_")]:
            del os.environ[name]
        os.environ["MUSTER_CONFIG_DIR"] = f"{folder}/config"
        worker = [args.ours, "worker", "--data-dir", "worker", "--notice-sources", "", "--isolation", "none"]
        worker += ["--join", f"127.0.0.1:{port}", "--join-token-file", "data/join-token"]
        with (
            member(args.ours, "data", port, "--bootstrap", "--keep-jobs", "1s"),
            open("worker.log", "w") as log,
            subprocess.Popen(worker, stdout=log, stderr=log) as process,
        ):
            try:
                is_fast = measure(args.ours, port, args.jobs, args.real)
            finally:
                process.terminate()
    sys.exit(0 if is_fast else 1)


if __name__ == "__main__":
    main()
