"""Starts `muster dev` with the program MUSTER_BIN, and runs one job. packaging/test-dist.sh calls it."""

import sys

from cluster import Cluster


def main() -> None:
    dev = Cluster()
    try:
        printed = dev.muster("run", "--", "echo", "hello").stdout
    finally:
        dev.stop()
    if printed != "hello\n":
        sys.exit(f"error: the job has printed {printed!r}")


if __name__ == "__main__":
    main()
