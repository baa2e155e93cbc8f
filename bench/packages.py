#!/usr/bin/env python3
"""Measures the start of a task after one line was added to its requirements, against the first build and against
`uv sync` of a new environment with a warm cache.

Needs `uv` on PATH, an index, and for torch 12 GB of disk. The times of Muster are those of the whole `muster run`.
Fails if the start takes more than a fifth of the first one.
"""

import argparse
import os
import sys
import tempfile
from pathlib import Path
from statistics import median

from inputs import address, serving, timed
from pairs import HERE


def of_muster(ours: str, top: Path, packages: list[str], added: list[str]) -> tuple[float, list[float]]:
    """The first start, and the one after each added package."""
    dev = [ours, "dev", f"--data-dir={top}/dev", f"--listen={address()}", "--notice-sources="]
    run = [ours, "run", f"--workdir={top}/project"]
    times = []
    with serving(dev, [*run, "--", "true"], top / "config"):
        for count in range(len(added) + 1):
            (top / "project/requirements.txt").write_text("\n".join(packages + added[:count]))
            os.sync()
            times.append(timed(*run, "--packages=requirements.txt", "--", "true"))
        imported = timed(*run, "--packages=requirements.txt", "--", "python", "-c", f"import {packages[0]}")
    print(f"Muster: first start {times[0]:.1f} s, then {listed(times[1:])}; with the import {imported:.1f} s")
    timed("rm", "-rf", f"{top}/dev")
    return times[0], times[1:]


def of_uv(top: Path, packages: list[str], added: list[str]) -> list[float]:
    times = []
    for count in range(len(added) + 1):
        project = f'project = {{name = "a", version = "1", dependencies = {packages + added[:count]}}}'
        (top / "project/pyproject.toml").write_text(project + "\ntool.uv.environments = [\"sys_platform == 'linux'\"]")
        timed("rm", "-rf", f"{top}/project/.venv")
        os.sync()
        times.append(timed("uv", "sync", f"--project={top}/project", f"--cache-dir={top}/uv"))
    print(f"uv sync: first {times[0]:.1f} s, then {listed(times[1:])}")
    return times[1:]


def listed(times: list[float]) -> str:
    return ", ".join(f"{seconds:.2f}" for seconds in times) + " s"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--packages", nargs="+", default=["torch"])
    parser.add_argument("--added", nargs="+", default=["six", "tqdm", "idna"])
    parser.add_argument("--ours", type=os.path.abspath, default=str(HERE.parent / "target/release/muster"))
    args = parser.parse_args()
    for name in [name for name in os.environ if name.startswith("MUSTER_")]:
        del os.environ[name]
    with tempfile.TemporaryDirectory() as folder:
        os.environ["MUSTER_CONFIG_DIR"] = f"{folder}/config"
        Path(folder, "project").mkdir()
        first, later = of_muster(args.ours, Path(folder), args.packages, args.added)
        warm = of_uv(Path(folder), args.packages, args.added)
    share = median(later) / first
    print(f"median: {share:.3f} of the first start, {median(later) / median(warm):.1f} times `uv sync`")
    print(f"load of the last 1, 5 and 15 minutes on {os.cpu_count()} cores: {os.getloadavg()}")
    sys.exit(share > 0.2)


if __name__ == "__main__":
    main()
