#!/usr/bin/env python3
"""Stands in for the reader's programs in the job files of the documentation. It writes `--out`."""

import pathlib
import sys

if "--out" in sys.argv:
    pathlib.Path(sys.argv[sys.argv.index("--out") + 1]).write_text("data\n")
