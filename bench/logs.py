#!/usr/bin/env python3
"""Compares the speed of logs with and without secrets to mask.

A task prints lines of a training, and `muster run` follows them. Then `muster logs` reads them again. Both
sides run in turns on one `muster dev`. The output stays below the burst of a stream, so no rate limit hides a
difference.
"""

import argparse
import os
import secrets
import socket
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

from pairs import HERE, compared
from rows import wait

LINES = 200_000
NAMES = ["HF_TOKEN", "WANDB_API_KEY", "DATABASE_URL"]


def seconds(*command: str) -> float:
    began = time.perf_counter()
    subprocess.run(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, check=True)
    return time.perf_counter() - began


def measure(binary: str, rounds: int) -> None:
    wait("cluster", lambda: "address:" in Path("log").read_text())
    values = {name: secrets.token_urlsafe(30) for name in NAMES}
    for name, value in values.items():
        subprocess.run([binary, "secret", "set", name], input=value.encode(), capture_output=True, check=True)
    lines = (f"epoch {n // 1000} step {n} loss {1 / (n + 1):.6f} lr 3e-4 tokens/s {n * 7 % 9973}" for n in range(LINES))
    output = Path("output").absolute()
    output.write_text("\n".join(line if n % 1000 else values["HF_TOKEN"] for n, line in enumerate(lines)))
    options = {"plain": [], "masked": [f"--secret={name}=env" for name in NAMES]}
    times: dict[tuple[str, str], list[float]] = {}
    job = 0
    for number in range(rounds):
        for side in sorted(options, reverse=number % 2 == 0):
            job += 1
            times.setdefault(("run", side), []).append(seconds(binary, "run", *options[side], "--", "cat", str(output)))
            times.setdefault(("logs", side), []).append(seconds(binary, "logs", str(job)))
    print(f"{output.stat().st_size / 1e6:.1f} MB, {rounds} pairs")
    for verb in ("run", "logs"):
        plain, masked = times[verb, "plain"], times[verb, "masked"]
        ratio, _ = compared(plain, masked, False)
        medians = f"plain {statistics.median(plain):.3f} s, masked {statistics.median(masked):.3f} s"
        print(f"muster {verb}: {medians}, ratio {ratio}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=20)
    parser.add_argument("--ours", type=os.path.abspath, default=str(HERE.parent / "target/release/muster"))
    args = parser.parse_args()
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    with tempfile.TemporaryDirectory() as folder:
        os.chdir(folder)
        for name in [name for name in os.environ if name.startswith("MUSTER_")]:
            del os.environ[name]
        os.environ["MUSTER_CONFIG_DIR"] = f"{folder}/config"
        command = [args.ours, "dev", "--data-dir", "data", "--listen", f"127.0.0.1:{port}", "--notice-sources", ""]
        with open("log", "w") as log, subprocess.Popen(command, stdout=log, stderr=log) as cluster:
            try:
                measure(args.ours, args.rounds)
            finally:
                cluster.terminate()


if __name__ == "__main__":
    main()
