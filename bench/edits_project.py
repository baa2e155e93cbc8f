"""The folders of edits.py: generated from a seed, and edited as a researcher does it."""

from __future__ import annotations

import random
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import resume_cluster
from resume_cluster import LIMIT, timed
from resume_program import MIB

FILES_IN_FOLDER = 25
# With this spread, half of the files are below 0.4 of the mean, and one in 300 is above 16 times the mean.
SIZE_SIGMA = 1.4


def write_large_file(path: Path, mib: int, chance: random.Random) -> None:
    """No two chunks are equal, and none can be compressed."""
    noise = chance.randbytes(MIB - 16)
    with path.open("wb") as file:
        for _ in range(mib):
            file.write(chance.randbytes(16) + noise)


def write_sources(folder: Path, files: int, mean_bytes: int, chance: random.Random) -> None:
    weights = [chance.lognormvariate(0, SIZE_SIGMA) for _ in range(files)]
    unit = mean_bytes * files / sum(weights)
    for number, weight in enumerate(weights):
        package, module = divmod(number // FILES_IN_FOLDER, FILES_IN_FOLDER)
        path = folder / f"package{package}/module{module}/file{number}.txt"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(chance.randbytes(round(weight * unit / 2)).hex())


class Project:
    """A folder with `main.sh`, whose first line of output names the newest edit."""

    def __init__(self, folder: Path, expected: dict[str, str]) -> None:
        """`expected`: the output of further commands, which shows that no file was left out."""
        self.folder = folder
        self.expected = expected
        self.edits = 0
        self.edit()

    def edit(self) -> None:
        self.edits += 1
        # The size changes too, because rsync would miss an edit within the same second.
        lines = [f"echo edit {self.edits}", *self.expected, "#" * self.edits]
        (self.folder / "main.sh").write_text("\n".join(lines) + "\n")

    def commit_to_git(self) -> None:
        git = ["git", "-C", str(self.folder), "-c", "user.name=bench", "-c", "user.email=bench@example.org"]
        timed(*git, "init")
        timed(*git, "add", "--", ".", ":!*.dat")
        timed(*git, "-c", "gc.auto=0", "-c", "maintenance.auto=false", "commit", "--message", "Start")

    def run(self) -> float:
        """Runs the job to its end, and returns the seconds until its first line."""
        command = ["timeout", str(LIMIT), resume_cluster.BINARY, "run", "--here", "sh", "main.sh"]
        with tempfile.TemporaryFile("w+") as messages:
            began = time.monotonic()
            with subprocess.Popen(
                command, cwd=self.folder, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=messages, text=True
            ) as client:
                assert client.stdout
                first = client.stdout.readline()
                seconds = time.monotonic() - began
                printed = (first + client.stdout.read()).splitlines()
            expected = [f"edit {self.edits}", *self.expected.values()]
            if client.returncode or printed != expected:
                messages.seek(0)
                sys.exit(f"error: the job has printed {printed}, and not {expected}:\n{messages.read()}")
        return seconds

    def rsync(self, mirror: Path) -> float:
        seconds = timed("rsync", "--archive", "--exclude=/.git", f"{self.folder}/", mirror)
        if (mirror / "main.sh").read_text() != (self.folder / "main.sh").read_text():
            sys.exit("error: rsync has missed the edit")
        return seconds


def generated(folder: Path, files: int, mean_bytes: int, large_mib: int, seed: int) -> Project:
    chance = random.Random(seed)
    write_sources(folder / "src", files, mean_bytes, chance)
    expected = {"find src -type f | wc -l": str(files)}
    if large_mib:
        write_large_file(folder / "weights.dat", large_mib, chance)
        expected["stat -c %s weights.dat"] = str(large_mib * MIB)
    return Project(folder, expected)


def copied(folder: Path, source: Path) -> Project:
    timed("cp", "--archive", "--no-preserve=ownership", source.resolve(), folder)
    return Project(folder, {})
