#!/usr/bin/env python3
"""Measures how much `checkpoint.dir` delays a program that overwrites a large save, beside a large open file.

saves_program.py runs as a job without `checkpoint` and with it, each time in a new `muster dev`, and measures itself.
Checkpoints are examined while the program still writes its open file. The exit code is 1 if the newest one has no
whole save. MUSTER_BIN selects the program.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import platform
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path
from typing import Any, NamedTuple

from resume_cluster import BINARY, LIMIT, ROOT, DevCluster, cluster_folder, muster
from saves_program import GAP_SECONDS, MIB, SAVE, Report, Settings, block

PROGRAM = Path(__file__).resolve().with_name("saves_program.py")


class Run(NamedTuple):
    report: Report
    commits: dict[int, float]  # for each save, the Unix time of its first commit
    delays: list[str]
    doubts: list[str]
    whole_save: int | None  # the save in the newest checkpoint; `None` if it is torn, mixed or missing


@contextlib.contextmanager
def cluster(parent: Path) -> Iterator[Path]:
    """Runs one member and one worker, and yields their temporary directory."""
    with contextlib.ExitStack() as stack:
        top = stack.enter_context(cluster_folder(parent))
        DevCluster(stack, top).add_workers(1)
        yield top


def run(parent: Path, settings: Settings, has_checkpoint: bool) -> Run:
    with cluster(parent) as top:
        marks = top / "marks"
        marks.mkdir()
        (marks / "settings.json").write_text(json.dumps(settings._asdict()))
        task: dict[str, object] = {
            "run": 'exec "$PYTHON" "$PROGRAM" "$MARKS"',
            "env": {"PYTHON": sys.executable, "PROGRAM": str(PROGRAM), "MARKS": str(marks)},
            "timeout": "forever",
        }
        if has_checkpoint:
            task["checkpoint"] = {"dir": "out"}
        (marks / "job.yaml").write_text(json.dumps({"tasks": {"train": task}}))
        job = muster("submit", str(marks / "job.yaml")).strip()
        commits = follow(job, marks / "report.json", settings)
        report = Report(**json.loads((marks / "report.json").read_text()))
        delays = list(delays_in(shown(job)["tasks"][0].get("effective_time"), "effective_time"))
        doubts = [line.strip() for line in muster("show", job).splitlines() if "doubtful" in line]
        whole_save = None
        if checkpoints(job):
            muster("checkpoint", "get", job, str(top / "newest"))
            whole_save = whole_save_in(top / "newest" / SAVE, settings.save_mib)
        (marks / "end").touch()
        muster("wait", job)
        return Run(report, commits, delays, doubts, whole_save)


def shown(job: str) -> Any:
    return json.loads(muster("show", job, "--output", "json"))


def checkpoints(job: str) -> Any:
    return json.loads(muster("checkpoint", "list", job, "--output", "json"))["checkpoints"]


def follow(job: str, report: Path, settings: Settings) -> dict[int, float]:
    """Collects the commits until the report exists. Both sides of a pair have the load of these commands."""
    commits: dict[int, float] = {}
    deadline = time.monotonic() + (settings.saves + 1) * settings.period + LIMIT
    while True:
        is_last_look = report.exists()
        for checkpoint in checkpoints(job):
            number = checkpoint["size"] - (settings.save_mib + settings.open_mib) * MIB
            if 1 <= number <= settings.saves:
                committed = datetime.fromisoformat(checkpoint["committed"]).timestamp()
                commits[number] = min(committed, commits.get(number, committed))
        if is_last_look:
            return commits
        if shown(job)["state"] in ("succeeded", "failed", "cancelled") or time.monotonic() > deadline:
            sys.exit(f"error: the program has written no report:\n{muster('show', job)}\n{muster('logs', job)}")
        time.sleep(1)


def delays_in(value: object, path: str) -> Iterator[str]:
    """The fields with "delay" in their name, and the parts of such a kind."""
    if "delay" in path or (isinstance(value, dict) and "delay" in str(value.get("kind"))):
        yield f"{path} = {json.dumps(value)}"
    elif isinstance(value, dict):
        for name, inner in value.items():
            yield from delays_in(inner, f"{path}.{name}")
    elif isinstance(value, list):
        for inner in value:
            yield from delays_in(inner, path)


def whole_save_in(path: Path, mib: int) -> int | None:
    """The number of the save, if the file has all of its bytes and no others."""
    number = path.stat().st_size - mib * MIB if path.exists() else 0
    if number < 1:
        return None
    with path.open("rb") as file:
        is_whole = all(file.read(MIB) == block(number, index) for index in range(mib)) and not any(file.read())
    return number if is_whole else None


def figures(report: Report) -> dict[str, float]:
    return {
        "run time, s": report.seconds,
        "progress, ticks/s": report.ticks / report.seconds,
        f"gaps over {1000 * GAP_SECONDS:.0f} ms": len(report.gaps),
        "longest gap, s": max(report.gaps, default=0),
        "sum of the gaps, s": sum(report.gaps),
        "median save, s": statistics.median(report.save_seconds),
        "longest save, s": max(report.save_seconds),
    }


def print_pair(plain: Run, saved: Run, settings: Settings) -> None:
    without, with_dir = figures(plain.report), figures(saved.report)
    print(f"  {'':<20}{'without':>10}{'with dir':>10}{'change':>10}")
    for name in without:
        print(f"  {name:<20}{without[name]:10.2f}{with_dir[name]:10.2f}{with_dir[name] - without[name]:+10.2f}")
    gaps = sum(saved.report.gaps) / saved.report.seconds - sum(plain.report.gaps) / plain.report.seconds
    lost = 1 - with_dir["progress, ticks/s"] / without["progress, ticks/s"]
    print(f"  delay by the program: {gaps:.2%} of the run time in more gaps, {lost:.2%} less progress")
    print(f"  delay by Muster: {'; '.join(saved.delays) or 'none reported'}")
    print(f"  saves committed: {len(saved.commits)} of {settings.saves}")
    if lags := [at - saved.report.save_ends[number - 1] for number, at in saved.commits.items()]:
        print(f"  from save to commit: median {statistics.median(lags):.1f} s, longest {max(lags):.1f} s")
    print(f"  newest checkpoint: {f'save {saved.whole_save} is whole' if saved.whole_save else 'NO WHOLE SAVE'}")
    print(f"  doubtful: {'; '.join(saved.doubts) or 'nothing'}", flush=True)


def print_machine(parent: Path) -> None:
    def output(*words: str | Path) -> str:
        return subprocess.run(words, capture_output=True, text=True, check=False).stdout.strip() or "unknown"

    lines = Path("/proc/cpuinfo").read_text().splitlines()
    model = next((line.partition(": ")[2] for line in lines if line.startswith("model name")), platform.machine())
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / (1 << 30)
    disk = output("df", "--output=fstype", parent).split()[-1]
    print(f"machine: {os.cpu_count()} CPUs ({model}), {memory:.0f} GiB, Linux {platform.release()}, {disk}")
    print(f"commit: {output('git', '-C', ROOT, 'describe', '--always', '--dirty')}")
    print(f"program: {BINARY}, {muster('--version').strip()}")


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--save-mib", type=int, default=2048, help="size of the save (default: 2048)")
    parser.add_argument("--open-mib", type=int, default=1024, help="size of the open file (default: 1024)")
    parser.add_argument("--period", type=float, default=60, help="seconds between two saves (default: 60)")
    parser.add_argument("--saves", type=int, default=4, help="a run takes one period more (default: 4)")
    parser.add_argument(
        "--rest", type=float, nargs="+", default=[0, 5], metavar="SECONDS",
        help="time between two writes of the open file; with 0 it never rests; one pair for each (default: 0 5)",
    )
    parser.add_argument("--rounds", type=int, default=1, help="the side that starts alternates (default: 1)")
    parser.add_argument("--dir", type=Path, default=tempfile.gettempdir(), help="on a disk (default: %(default)s)")
    args = parser.parse_args()
    if min(args.save_mib, args.open_mib, args.saves, args.rounds) < 1:
        parser.error("--save-mib, --open-mib, --saves and --rounds must be at least 1")
    if not (args.period > 0 and min(args.rest) >= 0):
        parser.error("--period must be positive, and --rest must not be negative")
    if not args.dir.is_dir():
        parser.error(f"--dir {args.dir} is not a directory")
    if not os.access(BINARY, os.X_OK):
        parser.error(f"{BINARY} is missing: run `make build`, or set MUSTER_BIN")
    return args


def main() -> None:
    args = arguments()
    for name in [name for name in os.environ if name.startswith("MUSTER_")]:
        del os.environ[name]
    print_machine(args.dir)
    print(f"{args.saves} saves of {args.save_mib} MiB, one each {args.period:g} s; open file of {args.open_mib} MiB")
    is_whole = True
    for number in range(args.rounds):
        for rest in args.rest:
            print(f"\nthe open file {f'rests for {rest:g} s' if rest else 'never rests'}", flush=True)
            settings = Settings(args.save_mib, args.open_mib, args.period, args.saves, rest)
            sides = sorted((False, True), reverse=number % 2 == 1)
            runs = {side: run(args.dir.resolve(), settings, has_checkpoint=side) for side in sides}
            print_pair(runs[False], runs[True], settings)
            is_whole &= runs[True].whole_save is not None
    sys.exit(0 if is_whole else 1)


if __name__ == "__main__":
    try:
        main()
    except subprocess.CalledProcessError as error:
        sys.exit(f"error: {' '.join(error.cmd)} ended with {error.returncode}:\n{error.stderr}")
