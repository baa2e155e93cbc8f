#!/usr/bin/env python3
"""Compares the start of a member with a million rows in the binary of 0.2.0 and in ours.

The released one writes jobs with a row for each task, and ours migrates a copy. Then both start in turns,
from the page cache, until they answer a read.
"""

import argparse
import json
import os
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from pairs import HERE

# 0.2.0, the last release whose rows the migration must write in another format.
RELEASE = "93e3b41"
TASKS = 100_000


def wait(what: str, is_reached: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 300
    while not is_reached():
        if time.monotonic() > deadline:
            sys.exit(f"error: no {what} within 300 s")
        time.sleep(0.01)


@contextmanager
def member(binary: str, data: str, port: int, *more: str) -> Iterator[float]:
    """Runs a member, and yields the seconds until its first answer."""

    def listens() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    command = [binary, "coordinator", "--data-dir", data, "--listen", f"127.0.0.1:{port}", *more]
    began = time.perf_counter()
    with open("log", "w") as log, subprocess.Popen(command, stdout=log, stderr=log) as process:
        try:
            wait("port", listens)
            wait("answer", lambda: subprocess.call([binary, "workers"], stdout=log, stderr=log) == 0)
            yield time.perf_counter() - began
        finally:
            process.terminate()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--jobs", type=int, default=10, help=f"jobs of {TASKS:,} tasks (default: 10)")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--ours", type=os.path.abspath, default=str(HERE.parent / "target/release/muster"))
    args = parser.parse_args()
    script = [str(HERE.parent / "scripts/released.sh"), "--optimised", RELEASE]
    released = subprocess.check_output(script, text=True).strip()
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    with tempfile.TemporaryDirectory() as folder:
        os.chdir(folder)
        for name in [name for name in os.environ if name.startswith("MUSTER_")]:
            del os.environ[name]
        os.environ["MUSTER_CONFIG_DIR"] = f"{folder}/config"
        # A task gets its row when its state changes. These are skipped, and the last one keeps the job in memory.
        tasks = {f"t{n}": {"run": f"echo {n}", "needs": "first"} for n in range(TASKS - 2)}
        Path("job.json").write_text(json.dumps({"tasks": {"first": {"run": "x"}, **tasks, "last": {"run": "x"}}}))
        with member(released, "released", port, "--bootstrap", "--store-url", f"file://{folder}/store"):
            for job in range(1, args.jobs + 1):
                for words in (["submit", "job.json"], ["cancel", f"{job}.first"]):
                    subprocess.run([released, *words], capture_output=True, check=True)
        shutil.copytree("released", "ours")
        with member(args.ours, "ours", port) as first:
            print(f"first start, with the migration: {first:.2f} s")
            print(*(line for line in Path("log").read_text().splitlines() if "data migrated" in line))
        times: dict[str, list[float]] = {"released": [], "ours": []}
        for number in range(args.rounds):
            for side in sorted(times, reverse=number % 2 == 0):
                with member(args.ours if side == "ours" else released, side, port) as seconds:
                    times[side].append(round(seconds, 2))
    old, new = map(statistics.median, times.values())
    print(f"{times}\nmedian start: {RELEASE} {old:.2f} s, ours {new:.2f} s, ratio {new / old:.2f}")


if __name__ == "__main__":
    main()
