#!/usr/bin/env bash
# `make demo`: builds muster, prepares the virtual environment of examples/digits and runs
# scripts/demo.py. MUSTER_BIN selects another binary.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/env.sh

use_program
venv=$(scripts/python-env.sh)
exec env PATH="$venv:$PATH" python3 scripts/demo.py
