#!/usr/bin/env python3
"""Measures the way from an edit to running code, and what inputs, small files and downloads cost.

Each row has a new cluster on loopback, in which its peer runs in turns with Muster. The setup `sandbox` is a worker
with the default isolation, and needs root. `dev` is `muster dev` without root. The exit code is 1 if a median of the
sandbox exceeds its "must" at the full size. MUSTER_BIN selects the program.

    bench/edits.py --pairs                                     all rows, with the last release in turns
    bench/edits.py --rows edit-large --scale 0.2 --runs 1      one row, with a fifth of the files and bytes
    bench/edits.py --rows edit-many --folder ~/project         a copy of a real folder
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import json
import os
import random
import shutil
import subprocess
import sys
import tempfile
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from pathlib import Path
from statistics import median
from typing import NamedTuple

import edits_project
import resume
import resume_cluster
from edits_project import Project, write_large_file
from pairs import RELEASE
from resume_cluster import REQUESTS_LOG, Cluster, DevCluster, muster, timed
from resume_program import MIB
from saves import print_machine

CPUS = os.cpu_count() or 1
INDICES = 50
SETUPS = ["sandbox", "dev"]


class Goal(NamedTuple):
    name: str
    must: float
    aim: float


EDIT_LARGE = Goal("edit to first line, 5,000 files and 1.5 GiB, × rsync", 6, 3)
EDIT_MANY = Goal("edit to first line, 50,000 files, × rsync", 3, 1)
REQUESTS = Goal("4,700 files of 126 MiB: requests to the store for an edit", 20, 10)
OBJECTS = Goal("4,700 files of 126 MiB: objects of the first upload", 300, 50)
WRITTEN = Goal(f"written for {INDICES} indices, × their input of 1 GiB", 2.2, 1.1)
UPLOAD = Goal("20,000 small files to the limited store, × the faster peer", 0.5, 0.1)
DOWNLOAD = Goal("20,000 small files from the limited store, × the faster peer", 0.5, 0.1)
COMMIT = Goal("20,000 small files: commit with `dir`, × `cp -r` with a sync", 1.5, 0.5)
GET = Goal("`artifact get` of 1 GiB, × `cp`", 3, 1.2)


class Figure(NamedTuple):
    goal: Goal
    value: float
    detail: str


def scaled(amount: int, args: argparse.Namespace) -> int:
    return max(int(amount * args.scale), 2) if amount else 0


def new_project(cluster: Cluster, args: argparse.Namespace, files: int, mean_bytes: int, large_mib: int) -> Project:
    folder = cluster.top / "project"
    if args.folder:
        return edits_project.copied(folder, args.folder)
    project = edits_project.generated(folder, scaled(files, args), mean_bytes, scaled(large_mib, args), args.seed)
    if args.git:
        project.commit_to_git()
    return project


def ratio(goal: Goal, ours: list[float], theirs: list[float], more: str = "") -> Figure:
    detail = f"{median(ours):.3f} s / {median(theirs):.3f} s; from {min(ours):.3f} to {max(ours):.3f} s{more}"
    return Figure(goal, median(ours) / median(theirs), detail)


def edit_times(goal: Goal, cluster: Cluster, args: argparse.Namespace, project: Project) -> Figure:
    cluster.add_workers(1, CPUS)
    mirror = cluster.top / "mirror"
    project.rsync(mirror)
    os.sync()
    first = project.run()
    ours, theirs = [], []
    for _ in range(args.repeats):
        project.edit()
        # Each side starts without the other's dirty pages.
        os.sync()
        theirs.append(project.rsync(mirror))
        os.sync()
        ours.append(project.run())
    return ratio(goal, ours, theirs, f"; first run {first:.2f} s")


def edit_large(cluster: Cluster, args: argparse.Namespace) -> Iterator[Figure]:
    yield edit_times(EDIT_LARGE, cluster, args, new_project(cluster, args, 5_000, 4096, 1536))


def edit_many(cluster: Cluster, args: argparse.Namespace) -> Iterator[Figure]:
    yield edit_times(EDIT_MANY, cluster, args, new_project(cluster, args, 50_000, 4096, 0))


def requests_of_run(cluster: Cluster, project: Project) -> tuple[Counter[str], float]:
    """All requests until the job has ended, such as `PUT blobs`, and the seconds until its first line."""
    log = cluster.top / REQUESTS_LOG
    log.write_text("")
    seconds = project.run()
    lines = [line.split() for line in log.read_text().splitlines()]
    folders = [(verb, path.partition("?")[0].removeprefix("/bench/muster/").split("/")[0]) for verb, path, *_ in lines]
    return Counter(f"{verb} {folder}".strip() for verb, folder in folders), seconds


def requests(cluster: Cluster, args: argparse.Namespace) -> Iterator[Figure]:
    cluster.add_workers(1, CPUS)
    project = new_project(cluster, args, 4_700, 8192, 89)
    first, seconds = requests_of_run(cluster, project)
    yield Figure(OBJECTS, first["PUT blobs"], f"{dict(first)}; first line after {seconds:.2f} s")
    runs = []
    for _ in range(args.repeats):
        project.edit()
        runs.append(requests_of_run(cluster, project))
    typical, _ = sorted(runs, key=lambda run: run[0].total())[len(runs) // 2]
    yield Figure(REQUESTS, typical.total(), f"{dict(typical)}; first line after {median(s for _, s in runs):.2f} s")


def put_large_file(cluster: Cluster, args: argparse.Namespace) -> Path:
    """Uploads 1 GiB as the collection `data`."""
    source = cluster.top / "data.bin"
    write_large_file(source, scaled(1024, args), random.Random(args.seed))
    muster("artifact", "put", "data", str(source))
    return source


def indices(cluster: Cluster, args: argparse.Namespace) -> Iterator[Figure]:
    cluster.add_workers(1, CPUS)
    source = put_large_file(cluster, args)
    last_chunk = 'tail -c 1048576 "{}" | cksum'
    checksum = subprocess.check_output(last_chunk.format(source), shell=True, text=True).strip()
    check = f'test "$({last_chunk.format("$MUSTER_INPUT_DATA")})" = "{checksum}"'
    task = {"array": f"1-{INDICES}", "inputs": {"data": "data@latest"}, "run": check}
    (cluster.top / "job.yaml").write_text(json.dumps({"tasks": {"read": task}}))
    os.sync()
    before = cluster.written()
    seconds = timed(resume_cluster.BINARY, "submit", "--wait", cluster.top / "job.yaml")
    written = cluster.written() - before
    if not written:
        sys.exit(f"error: the kernel counts no writes in {args.dir}\nhint: choose a folder on a disk with --dir")
    copy = timed("cp", source, cluster.top / "copy")
    detail = f"{written / MIB:.0f} MiB in {seconds:.2f} s; one `cp` takes {copy:.2f} s"
    yield Figure(WRITTEN, written / source.stat().st_size, detail)


def get(cluster: Cluster, args: argparse.Namespace) -> Iterator[Figure]:
    cluster.add_workers(1, CPUS)
    source, copy = put_large_file(cluster, args), cluster.top / "copy"

    def checked(*command: str | Path) -> float:
        os.sync()
        seconds = timed(*command, copy)
        timed("cmp", source, copy)
        copy.unlink()
        return seconds

    ours, theirs = [], []
    for _ in range(args.repeats):
        theirs.append(checked("cp", source))
        ours.append(checked(resume_cluster.BINARY, "artifact", "get", "data@latest"))
    yield ratio(GET, ours, theirs)


def transfer_small(cluster: Cluster, args: argparse.Namespace) -> Iterator[Figure]:
    up, down = resume.transfers(scaled(resume.SMALL_FILES, args), cluster, mib=1)
    yield Figure(UPLOAD, up.value, up.detail)
    yield Figure(DOWNLOAD, down.value, down.detail)


def commit_small(cluster: Cluster, args: argparse.Namespace) -> Iterator[Figure]:
    by_verb, by_folder = resume.commits(scaled(resume.SMALL_FILES, args), cluster, mib=1)
    yield Figure(COMMIT, by_folder.value, f"{by_folder.detail}; `checkpoint commit`: {by_verb.detail}")


class Row(NamedTuple):
    measure: Callable[[Cluster, argparse.Namespace], Iterator[Figure]]
    store: str = "directory"

    def runs_with(self, setup: str) -> bool:
        """The store of `muster dev` is always a directory."""
        return setup != "dev" or self.store == "directory"


ROWS = {
    "edit-large": Row(edit_large),
    "edit-many": Row(edit_many),
    "requests": Row(requests, "counted"),
    "indices": Row(indices),
    "transfer-small": Row(transfer_small, "limited"),
    "commit-small": Row(commit_small),
    "get": Row(get),
}


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    is_root = os.geteuid() == 0
    parser.add_argument("--rows", nargs="+", choices=ROWS, default=list(ROWS))
    parser.add_argument("--setups", nargs="+", choices=SETUPS, default=SETUPS if is_root else ["dev"])
    parser.add_argument("--scale", type=float, default=1, help="factor for the files and bytes (default: 1)")
    parser.add_argument("--runs", type=int, default=3, help="clusters for each figure (default: 3)")
    parser.add_argument("--repeats", type=int, default=5, help="edits or downloads in each cluster (default: 5)")
    parser.add_argument("--seed", type=int, default=1, help="of the generated folders (default: 1)")
    parser.add_argument("--git", action="store_true", help="commit the generated sources to a repository")
    parser.add_argument("--folder", type=Path, help="edit a copy of this folder instead of a generated one")
    parser.add_argument("--pairs", action="store_true", help="run the released program too, in turns")
    parser.add_argument("--other", type=Path, metavar="PROGRAM", help="run this program too, in turns")
    parser.add_argument("--dir", type=Path, default=tempfile.gettempdir(), help="on a disk (default: %(default)s)")
    args = parser.parse_args()
    if min(args.scale, args.runs, args.repeats) <= 0:
        parser.error("--scale, --runs and --repeats must be above 0")
    if "sandbox" in args.setups and not is_root:
        parser.error("the sandbox needs root")
    if not any(ROWS[row].runs_with(setup) for row, setup in itertools.product(args.rows, args.setups)):
        parser.error("these rows need a bucket, which `muster dev` does not have")
    for program in filter(None, ("rsync", resume_cluster.BINARY, args.other and args.other.resolve())):
        if not shutil.which(program):
            parser.error(f"{program} is missing")
    return args


def run(args: argparse.Namespace, row: Row, setup: str) -> list[Figure]:
    with contextlib.ExitStack() as stack:
        top = stack.enter_context(resume_cluster.cluster_folder(args.dir))
        if setup == "dev":
            return list(row.measure(DevCluster(stack, top, "daemon" if os.geteuid() == 0 else None), args))
        figures = list(row.measure(Cluster(stack, top, row.store), args))
        for worker in json.loads(muster("workers", "--output", "json"))["workers"]:
            if worker["task_isolation"] != "sandbox":
                sys.exit(f"error: this machine has no sandbox: {worker['task_isolation_reason']}")
        return figures


def print_table(values: dict[tuple[Goal, str], dict[str, list[float]]], programs: list[str]) -> bool:
    """Returns whether a median of our program in the sandbox exceeds its "must"."""
    heads = ["measure", "setup", *programs, "must", "aim", "meets"]
    print(f"\n| {' | '.join(heads)} |\n{'|---' * len(heads)}|")
    is_missed = False
    for (goal, setup), of in values.items():
        cells = [f"{median(of[name]):.2f} ({min(of[name]):.2f} to {max(of[name]):.2f})" for name in programs]
        ours = median(of["ours"])
        meets = "aim" if ours <= goal.aim else "must" if ours <= goal.must else "neither"
        print(f"| {' | '.join([goal.name, setup, *cells, str(goal.must), str(goal.aim), meets])} |")
        is_missed |= setup == "sandbox" and ours > goal.must
    return is_missed


def measure_all(args: argparse.Namespace, programs: dict[str, str]) -> None:
    resume_cluster.forget_settings()
    print_machine(args.dir)
    print(f"seed: {args.seed}; scale: {args.scale}; folder: {args.folder or 'generated'}")
    values: dict[tuple[Goal, str], dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    for number, row, setup in itertools.product(range(args.runs), args.rows, args.setups):
        if not ROWS[row].runs_with(setup):
            continue
        for name in sorted(programs, reverse=number % 2 == 1):
            resume_cluster.BINARY = programs[name]
            for figure in run(args, ROWS[row], setup):
                print(f"{name}, {setup}: {figure.goal.name}: {figure.value:.2f} ({figure.detail})", flush=True)
                values[figure.goal, setup][name].append(figure.value)
    is_missed = print_table(values, list(programs))
    if args.scale != 1 or args.folder:
        print("\nThe names and goals are those of the generated folders at the scale 1, so nothing is judged.")
        return
    sys.exit(is_missed)


def main() -> None:
    args = arguments()
    if any(ROWS[row].store != "directory" for row in args.rows):
        resume_cluster.install_peers()
    paths = {"ours": Path(resume_cluster.BINARY)}
    if args.pairs:
        paths[RELEASE] = resume_cluster.provided("released.sh", "--optimised", RELEASE)
    if args.other:
        paths["other"] = args.other.resolve()
    with contextlib.ExitStack() as stack:
        if os.geteuid() == 0:
            paths = {name: stack.enter_context(resume_cluster.readable_copy(path)) for name, path in paths.items()}
        measure_all(args, {name: str(path) for name, path in paths.items()})


if __name__ == "__main__":
    try:
        main()
    except subprocess.CalledProcessError as error:
        sys.exit(f"error: {' '.join(map(str, error.cmd))} ended with {error.returncode}:\n{error.stderr}")
