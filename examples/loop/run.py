#!/usr/bin/env python3
"""Starts `muster dev`, NATS and the relay in a temporary directory, and stores the two jobs.

After that it only supplies data, messages and requests. The cluster starts each job and makes each decision.
"""

import asyncio
import contextlib
import json
import os
import secrets
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path

import market
import nats
import pandas as pd

HERE = Path(__file__).resolve().parent
MUSTER = os.environ.get("MUSTER_BIN", "muster")


def muster(*words: str, stdin: str = "", check: bool = True) -> str:
    done = subprocess.run([MUSTER, *words], input=stdin, capture_output=True, text=True)
    if check and done.returncode:
        sys.exit(f"muster {' '.join(words)}: {done.stderr}")
    return done.stdout


def until(what: str, is_done: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 120
    while not is_done():
        if time.monotonic() > deadline:
            sys.exit(f"error: waited two minutes for {what}")
        time.sleep(0.3)


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


@contextlib.contextmanager
def daemon(log: Path, ready: str, *command: str) -> Iterator[None]:
    with log.open("w") as file, subprocess.Popen(command, stdout=file, stderr=file, start_new_session=True) as process:
        try:
            until(command[0], lambda: ready in log.read_text() or process.poll() is not None)
            if process.returncode is not None:
                sys.exit(f"error: {command[0]} did not start:\n{log.read_text()}")
            yield
        finally:
            # After SIGTERM, `muster dev` would leave its tasks running.
            process.send_signal(signal.SIGINT if command[0] == MUSTER else signal.SIGTERM)


async def announce(sales: pd.DataFrame, source: Path) -> None:
    sales.to_csv(source, index=False)
    async with await nats.connect(os.environ["NATS_URL"]) as broker:
        await broker.jetstream().publish("sales.new")


def ask(gateway: str, key: str, houses: pd.DataFrame) -> None:
    body = houses[["district", "area"]].to_json(orient="records").encode()
    headers = {"Content-Type": "application/json", "Authorization": f"Bearer {key}"}
    request = urllib.request.Request(f"http://{gateway}/houses/", body, headers)
    with urllib.request.urlopen(request, timeout=60) as response:
        answer = json.load(response)
    error = abs(houses.price - answer["prices"]).mean()
    print(f"the model of job {answer['job']} answers, with an error of {error:.0f}")


def watch(name: str, number: int, task: str, expected: str = "succeeded") -> None:
    """Waits for this run of a stored job, and prints its graph and the output of one task."""

    def jobs() -> list[int]:
        runs = json.loads(muster("schedule", "show", name, "-o", "json"))["runs"]
        return sorted(run["job"] for run in runs if run.get("job"))

    until(f"run {number} of {name}", lambda: len(jobs()) >= number)
    job = str(jobs()[number - 1])
    muster("wait", job, "--timeout", "10m", check=False)
    state = json.loads(muster("show", job, "-o", "json"))["state"]
    if state != expected:
        sys.exit(muster("explain", job))
    print(muster("graph", job) + muster("logs" if state == "succeeded" else "explain", f"{job}.{task}"), end="")


def story(source: Path, gateway: str) -> None:
    key = muster("key", "create", "shop").strip()
    print("\n# 1. A message announces sales without areas. The contract stops them.")
    asyncio.run(announce(market.sales(1).assign(area=0), source))
    watch("train", 1, "fetch", expected="failed")

    print("\n# 2. The corrected sales give the first model.")
    asyncio.run(announce(market.sales(1), source))
    watch("train", 2, "train")

    print("\n# 3. Some prices have a zero too many. The model is worse, and is not deployed.")
    sales = market.sales(2)
    sales.loc[:400:10, "price"] *= 10
    asyncio.run(announce(sales, source))
    watch("train", 3, "train")

    print("\n# 4. Houses get larger, and no message says so. The drift of the requests starts a training.")
    market.sales(3, typical_area=160).to_csv(source, index=False)
    ask(gateway, key, market.sales(4, typical_area=160))
    watch("monitor", 1, "compare")
    watch("train", 4, "train")

    print("\n# 5. The same requests fit the new model.")
    ask(gateway, key, market.sales(4, typical_area=160))
    watch("monitor", 2, "compare")

    print("\n# 6. muster lineage models/houses@prod")
    print(muster("lineage", "models/houses@prod"))


def main(top: Path) -> None:
    gateway, port, key, source = f"127.0.0.1:{free_port()}", free_port(), secrets.token_hex(), top / "sales.csv"
    for name in [name for name in os.environ if name.startswith("MUSTER_")]:
        del os.environ[name]  # they could select another cluster
    os.environ.update(MUSTER_CONFIG_DIR=str(top / "config"), NATS_URL=f"nats://127.0.0.1:{port}", WEBHOOK_KEY=key)
    os.environ["PATH"] = f"{Path(sys.executable).parent}:{os.environ['PATH']}:/usr/sbin"  # tasks use this Python
    os.environ["PYTHONPATH"] = str(HERE / "../../python")  # for the relay
    for program in (MUSTER, "nats-server"):
        if not shutil.which(program):
            sys.exit(f"error: {program} is not on the PATH\nhint: see {HERE}/README.md")
    dev = [MUSTER, "dev", f"--data-dir={top}/data", f"--listen=127.0.0.1:{free_port()}", f"--gateway={gateway}"]
    with (
        daemon(top / "dev.log", "address:", *dev, "--cpus=2", "--memory=4GiB", "--notice-sources", ""),
        daemon(top / "nats.log", "is ready", "nats-server", "-js", "-a=127.0.0.1", f"-p={port}", f"-sd={top}"),
        daemon(top / "relay.log", "ready", "python3", f"{HERE}/../messages/relay.py", "trigger", "sales.new", "sales"),
    ):
        muster("secret", "set", "WEBHOOK_SALES", stdin=key)
        muster("secret", "set", "SALES_SOURCE", stdin=str(source))
        muster("job", "put", f"{HERE}/train.yaml")
        muster("job", "put", f"{HERE}/monitor.yaml")
        story(source, gateway)
        if sys.stdin.isatty():
            input(f"In another terminal: MUSTER_CONFIG_DIR={top}/config muster dashboard\nEnter deletes the cluster. ")


if __name__ == "__main__":
    for ending in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(ending, signal.default_int_handler)
    with tempfile.TemporaryDirectory(prefix="loop") as directory:
        main(Path(directory))
