"""What the four trainings share: settings, samples from a file, and a time stamp for each step."""

import json
import pathlib
import sys
import time

LENGTH = 8
WORDS = 26
SETTINGS = json.loads(pathlib.Path("settings.json").read_text())


class Samples:
    def __len__(self) -> int:
        return 65536

    def __getitem__(self, index: int) -> list[int]:
        text = pathlib.Path("samples.txt").read_bytes()
        return [letter - ord("a") for letter in text[index % 64 :][:LENGTH]]


def end_step(rank: int, step: int) -> None:
    """Waits as for a GPU, and appends the time to a file in the folder that the first argument names."""
    time.sleep(SETTINGS["step_seconds"])
    with open(f"{sys.argv[1]}/{rank}.stamps", "a") as stamps:
        stamps.write(f"{step} {time.time()}\n")
    if rank == 0:
        print(f"step {step}")


def compute(seconds: float) -> None:
    """Keeps a processor busy without output, as a compiler or a large evaluation does."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        compile("sum(number * number for number in range(100))", "kernel", "eval")
