#!/usr/bin/env python3
"""Compares this checkout's binary with the released one: dispatch, latency, the log, the store, start and size.

The binaries run each benchmark in turns, and the one that starts alternates, so other load on the machine
affects all. The table has the medians of all rounds, and their ratio as the geometric mean of the pairs, with two
standard errors. Its goals are the aims in bench/ranges/.
"""

import argparse
import json
import math
import os
import statistics
import subprocess
import sys
import tempfile
import time
import tomllib
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
RELEASE = "1ec8edf"
Figures = dict[str, float]

# The options of each benchmark for both binaries: in a full run, and in a short one.
OPTIONS = {
    "dispatch": ("--runs 1 --members 3", "--runs 1 --members 3 --tasks 2000"),
    "latency": ("", "--count 50"),
    "raft": ("--seconds 3", "--seconds 1"),
    "store": ("--runs 2", "--runs 1 --size 128MiB --small-files 1000"),
    "start": ("", ""),
}
# These measure other processes, so our harness drives each binary. The store runs in the harness itself.
SHARED_HARNESS = {"dispatch", "latency", "raft"}


@dataclass(frozen=True)
class Row:
    """A figure. Rows with the same number are one goal, which is met if all of them are. 0 has no goal."""

    number: int
    text: str
    bench: str
    figure: str
    at_most: float | None = None  # for figures that have no aim in bench/ranges/

    def goal(self) -> tuple[bool, float]:
        """Whether more is better, and the limit."""
        if self.at_most is not None:
            return False, self.at_most
        name = "latency" if self.bench == "start" else self.bench
        aim = tomllib.loads((HERE / f"ranges/{name}.toml").read_text())[self.figure]["aim"]
        return (True, aim["at_least"]) if "at_least" in aim else (False, aim["at_most"])


ROWS = [
    Row(1, "dispatch, share of the bare loop", "dispatch", "share_of_bare_loop"),
    Row(2, "CPU for each task, ratio to the bare loop", "dispatch", "cpu_of_bare_loop"),
    Row(3, "CPU of the leader, three members against one", "dispatch", "members_leader_cpu_ratio"),
    Row(4, "writes of 1 caller, ratio to etcd", "raft", "of_etcd_1"),
    Row(4, "writes of 64 callers, ratio to etcd", "raft", "of_etcd_64"),
    Row(4, "writes of 1,000 callers, ratio to etcd", "raft", "of_etcd_1000"),
    Row(5, "large file to the store, ratio to `cp` with fsync", "store", "upload_ratio_synced"),
    Row(5, "large file from the store, ratio to `cp`", "store", "restore_ratio"),
    Row(6, "small files to the store, time against `tar`", "store", "small_files_time_ratio"),
    Row(7, "large file to S3, ratio to a plain client", "store", "s3_upload_ratio"),
    Row(7, "large file from S3, ratio to a plain client", "store", "s3_restore_ratio"),
    Row(8, "`/bin/true` from a connected client, p50, ms", "latency", "connected_p50"),
    Row(9, "`muster --version`, p50, ms", "start", "version_p50"),
    Row(9, "stripped binary, MB", "start", "size", at_most=30),
    Row(10, "CPU for each task in the sandbox, ratio to bubblewrap", "dispatch", "sandbox_cpu_of_bubblewrap"),
    Row(0, "CPU for each task in the sandbox, ms", "dispatch", "sandbox_cpu_per_task", at_most=math.inf),
    Row(0, "`/bin/true` in the sandbox, connected, p50, ms", "latency", "sandbox_connected_p50", at_most=math.inf),
]


def output(*command: str) -> str:
    """Runs a command without the settings of a user's own cluster."""
    env = {name: value for name, value in os.environ.items() if not name.startswith("MUSTER_")}
    done = subprocess.run(command, env=env, capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(f"error: `{' '.join(command)}` ended with {done.returncode}:\n{done.stderr.strip()}")
    return done.stdout


def start_ms(binary: str) -> float:
    """The median time of `muster --version`. The released binary has no benchmark for it."""
    silent = [(os.POSIX_SPAWN_OPEN, 1, os.devnull, os.O_WRONLY, 0)]
    times = []
    for _ in range(100):
        began = time.perf_counter()
        if os.waitpid(os.posix_spawn(binary, [binary, "--version"], {}, file_actions=silent), 0)[1]:
            sys.exit(f"error: `{binary} --version` failed")
        times.append((time.perf_counter() - began) * 1000)
    return statistics.median(times)


def stripped_mb(binary: str) -> float:
    with tempfile.NamedTemporaryFile() as copy:
        output("strip", "-o", copy.name, binary)
        return os.path.getsize(copy.name) / 1e6


def measure(harness: str, binary: str, bench: str, options: list[str]) -> Figures:
    if bench == "start":
        return {"version_p50": start_ms(binary)}
    command = [harness, "bench", bench, "--program", binary] if bench in SHARED_HARNESS else [binary, "bench", bench]
    report = json.loads(output(*command, "-o", "json", *options))
    return {one["name"]: one["value"] for one in report["figures"] if one["value"] is not None}


def compared(old: list[float], new: list[float], is_rising: bool) -> list[str]:
    """The cells for the ratio of the pairs, and for whether it is worse by more than two standard errors."""
    if not old or len(old) != len(new) or min(old + new) <= 0:
        return ["", ""]
    logs = [math.log(ours / released) for released, ours in zip(old, new, strict=True)]
    mean = statistics.fmean(logs)
    ratio = math.exp(mean)
    errors = 2 * statistics.stdev(logs) / math.sqrt(len(logs)) if len(logs) > 1 else 0.0
    text = f"{ratio:.2f} ± {ratio * errors:.2f}" if len(logs) > 1 else f"{ratio:.2f}"
    return [text, f"by {abs(ratio - 1):.1%}" if (-mean if is_rising else mean) > errors else "no"]


def table(rows: list[Row], released: dict[Row, list[float]], ours: dict[Row, list[float]], name: str = "ours") -> str:
    """The table in Markdown, from the figures of all rounds. A figure that is missing is not met."""
    lines = [f"| measure | `{RELEASE}` | {name} | goal | met | ratio | worse |", "|---|---|---|---|---|---|---|"]
    goals = {row.number for row in rows} - {0}
    missed = set()
    for row in rows:
        is_rising, limit = row.goal()
        old = released.get(row, [])
        new = ours.get(row, [])
        is_met = bool(new) and (statistics.median(new) >= limit if is_rising else statistics.median(new) <= limit)
        if not is_met:
            missed.add(row.number)
        medians = [f"{statistics.median(values):.2f}" if values else "not measured" for values in (old, new)]
        goal = [f"{'≥' if is_rising else '≤'} {limit}", "yes" if is_met else "no"] if row.number else ["", ""]
        lines.append(f"| {' | '.join([row.text, *medians, *goal, *compared(old, new, is_rising)])} |")
    return "\n".join([*lines, "", f"{len(goals - missed)} of {len(goals)} goals are met."])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("benches", nargs="*", metavar="BENCH", help=f"{', '.join(OPTIONS)} (default: all)")
    parser.add_argument("--rounds", type=int, help="runs of each binary (default: 5, with --short 1)")
    parser.add_argument("--short", action="store_true", help="small sizes; the goals are for the full ones")
    parser.add_argument("--ours", default=os.environ.get("MUSTER_BIN", str(HERE.parent / "target/release/muster")))
    parser.add_argument("--package", metavar="BINARY", help="a third binary, such as that of a package")
    parser.add_argument("--released", help=f"default: the binary of scripts/released.sh --optimised {RELEASE}")
    parser.add_argument("--dir", default=tempfile.gettempdir(), help="directory on a disk for clusters and files")
    parser.add_argument("--pause", type=float, default=0, help="seconds before each run, for a throttled disk")
    parser.add_argument("--json", type=Path, metavar="FILE", help="also write all figures of all rounds")
    args = parser.parse_args()
    if unknown := set(args.benches) - set(OPTIONS):
        parser.error(f"unknown benchmark: {', '.join(sorted(unknown))}")
    benches = args.benches or list(OPTIONS)
    rounds = args.rounds or (1 if args.short else 5)
    script = [str(HERE.parent / "scripts/released.sh"), "--optimised", RELEASE]
    binaries = {"released": args.released or subprocess.check_output(script, text=True).strip(), "ours": args.ours}
    if args.package:
        binaries["package"] = args.package

    found: dict[str, dict[str, list[float]]] = {side: defaultdict(list) for side in binaries}
    for bench in benches:
        for number in range(rounds):
            for side in sorted(binaries, reverse=number % 2 == 0):
                print(f"{bench}, round {number + 1} of {rounds}: {side}", file=sys.stderr)
                options = ["--dir", args.dir, *OPTIONS[bench][args.short].split()]
                time.sleep(args.pause)
                for name, value in measure(args.ours, binaries[side], bench, options).items():
                    found[side][f"{bench}.{name}"].append(value)
    if "start" in benches:
        for side, binary in binaries.items():
            found[side]["start.size"].append(stripped_mb(binary))
    if args.json:
        args.json.write_text(json.dumps(found, indent=2) + "\n")

    rows = [row for row in ROWS if row.bench in benches]
    series = {
        side: {row: values for row in rows if (values := figures.get(f"{row.bench}.{row.figure}"))}
        for side, figures in found.items()
    }
    released = series.pop("released")
    for side, ours in series.items():
        print(table(rows, released, ours, side), end="\n\n")
    print(f"Medians of {rounds} rounds{', with small sizes' if args.short else ''}.")


if __name__ == "__main__":
    main()
