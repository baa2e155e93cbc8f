"""The program of saves.py. It overwrites a save in `out`, beside a file that stays open, and measures its own delay.

One thread ticks and writes the open file, and another one saves, so the open file does not rest during a save.
The argument is a directory with `settings.json`. The program writes `report.json` there, and then continues
without saves until `end` appears.
"""

import json
import os
import random
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

MIB = 1 << 20
TICK_SECONDS = 0.001
GAP_SECONDS = 0.02  # a shorter gap can be the scheduler of the kernel
WRITE_BYTES = 64 << 10  # in each tick, this is about 60 MB/s
NOISE = random.Random(1).randbytes(MIB)
SAVE = "save.bin"


class Settings(NamedTuple):
    save_mib: int
    open_mib: int
    period: float
    saves: int
    rest: float


class Report(NamedTuple):
    seconds: float
    ticks: int
    gaps: list[float]
    save_seconds: list[float]
    save_ends: list[float]  # Unix time


def block(number: int, index: int) -> bytes:
    """One MiB that names its save and its place, so that a mix of two saves shows."""
    return f"{number:8}{index:8}".encode() + NOISE[16:]


def save(number: int, mib: int, due: float) -> tuple[float, float]:
    """Overwrites the save in place, as `torch.save` does. Returns its duration and its end."""
    time.sleep(max(0, due - time.monotonic()))
    began = time.monotonic()
    with open(f"out/{SAVE}", "wb") as file:
        for index in range(mib):
            file.write(block(number, index))
        # The size of a checkpoint then tells which save it has, without a download.
        file.write(bytes(number))
    times = time.monotonic() - began, time.time()
    with open(os.environ["MUSTER_METRICS_FILE"], "a") as metrics:
        print(json.dumps({"step": number}), file=metrics)
    return times


class OpenFile:
    """A file of a fixed size that is overwritten piece by piece."""

    def __init__(self, mib: int, rest: float) -> None:
        self.descriptor = os.open("out/open.bin", os.O_WRONLY | os.O_CREAT, 0o644)
        self.size = mib * MIB
        self.rest = rest
        self.writes = 0
        self.due = 0.0
        for index in range(mib):
            os.write(self.descriptor, block(0, index))
        os.fsync(self.descriptor)

    def tick(self, now: float) -> None:
        if now >= self.due:
            piece = self.writes.to_bytes(8, "big") + NOISE[8:WRITE_BYTES]
            os.pwrite(self.descriptor, piece, self.writes * WRITE_BYTES % self.size)
            self.writes += 1
            self.due = now + self.rest
        time.sleep(TICK_SECONDS)


def measure(settings: Settings, file: OpenFile) -> Report:
    """Ticks until one period after the last save was due, and at least until that save has ended."""
    began = now = time.monotonic()
    ticks = 0
    gaps = []
    with ThreadPoolExecutor(1) as saver:
        numbers = range(1, settings.saves + 1)
        saves = [saver.submit(save, n, settings.save_mib, began + n * settings.period) for n in numbers]
        while now < began + (settings.saves + 1) * settings.period or not saves[-1].done():
            before = now
            file.tick(now)
            ticks += 1
            now = time.monotonic()
            if now - before > GAP_SECONDS:
                gaps.append(now - before)
    times = [done.result() for done in saves]
    return Report(now - began, ticks, gaps, [seconds for seconds, _ in times], [end for _, end in times])


def main() -> None:
    marks = Path(sys.argv[1])
    settings = Settings(**json.loads((marks / "settings.json").read_text()))
    os.makedirs("out", exist_ok=True)
    file = OpenFile(settings.open_mib, settings.rest)
    (marks / "report.part").write_text(json.dumps(measure(settings, file)._asdict()))
    (marks / "report.part").rename(marks / "report.json")
    while marks.exists() and not (marks / "end").exists():
        file.tick(time.monotonic())


if __name__ == "__main__":
    main()
