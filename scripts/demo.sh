#!/usr/bin/env bash
# `make demo`: builds muster, prepares the virtual environment of examples/digits and runs
# scripts/demo.py. MUSTER_BIN selects another binary.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/env.sh

# The installation mostly waits for the network. The second call waits for its end, or reports its failure.
scripts/python-env.sh >/dev/null 2>&1 &
[ -n "${MUSTER_BIN:-}" ] || MUSTER_BIN=$(scripts/build.sh demo)
export MUSTER_BIN
venv=$(scripts/python-env.sh)
exec env PATH="$venv:$PATH" python3 scripts/demo.py
