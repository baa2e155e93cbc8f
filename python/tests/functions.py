"""The pipeline of the tests. Its tasks import this file."""

from __future__ import annotations

import sys
from pathlib import Path

import muster

pipeline = muster.Pipeline("functions", workdir=Path(__file__).parent, python=sys.executable, params={"unit": "m"})


@pipeline.task(publish="numbers")
def write(count: int) -> Path:
    file = Path("numbers.txt")
    file.write_text(" ".join(map(str, range(count))))
    return file


@pipeline.task(cache=True, code=[])
def total(file: Path, factor: int) -> int:
    return factor * sum(map(int, file.read_text().split()))


@pipeline.task()
def describe(totals: dict[int, int], text: str, unit: str) -> str:
    return f"{totals} {text} {unit}"


@pipeline.task(retry={"attempts": 2, "backoff": {"initial": "10ms"}})
def train() -> int:
    """Fails after its checkpoint, so that the second attempt resumes."""
    if saved := muster.task.resume():
        muster.task.report(step=saved.step, loss=0.25)
        return int((saved.path / "state").read_text()) + saved.step
    state = muster.task.checkpoint_dir() / "state"
    state.write_text("40")
    muster.task.commit(state, 2)
    try:
        muster.task.commit(__file__, 3)
    except muster.MusterError as refusal:
        sys.exit(refusal.code)
    return 0


numbers = write(4)
totals = {factor: total(numbers, factor=factor) for factor in (1, 10)}
description = describe(totals, "{{ $(text) }}", muster.Template("{{ params.unit }} {{ run.date }}"))
trained = train()
