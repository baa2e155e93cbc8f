"""Writes small invented traces in the formats of the published ones, for the examples of `muster bench`.

  python3 tests/docs/traces.py DIR
"""

import gzip
import json
import re
import sys
from pathlib import Path

SOURCE = Path(__file__).resolve().parents[2] / "bench/research/src"
DAY = 86_400


def names(file: str, pattern: str) -> set[str]:
    """The names of the files that the benchmarks read."""
    return set(re.findall(pattern, (SOURCE / file).read_text()))


def write(path: Path, lines: list[str]) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    text = "\n".join([*lines, ""]).encode()
    path.write_bytes(gzip.compress(text) if path.suffix == ".gz" else text)


def main(top: Path) -> None:
    tasks = top / "alibaba-gpu-v2023"
    write(tasks / "openb_node_list_gpu_node.csv", ["header", "a,64000,262144,4,T4", "b,64000,262144,4,T4"])
    starts = range(132 * DAY, 149 * DAY, DAY)
    pods = [f"p{at},4000,8192,1,1000,,LS,Succeeded,{at},{at + 3600},{at}" for at in starts]
    for variant in names("replay/published.rs", r'row\("(\w+)"'):
        write(tasks / f"openb_pod_list_{variant}.csv", ["header", *pods])

    spot = top / "spot-aws"
    counts = json.dumps({"gap_seconds": 600, "data": ([16] * 40 + [0] * 10) * 50})
    for file in ("spot/trace.rs", "autoscale/market.rs"):
        for folder in names(file, r'"(avail_[\w-]+)"'):
            for zone in names(file, r'"(us-[\w-]+)"'):
                write(spot / folder / f"{zone}.json.gz", [counts])
    write(spot / "cant-be-late-windows.csv", ["header", "us-west-2a_v100_1,0,0,480,1"])
    zones = sorted(names("spot/trace.rs", r"\b((?:east|west)-\d[a-z])\b"))
    windows = [f"{number},us-{zone},0,{'1' * 1108}" for number in range(10) for zone in zones]
    write(top / "spot-aws-zones/windows.csv.gz", ["header", *windows])


if __name__ == "__main__":
    main(Path(sys.argv[1]))
