#!/usr/bin/env bash
# `make test`: the quick tests, and real clusters for each subject. It needs neither root nor more system packages
# than the build. scripts/suites/test-system.sh has the rest of the gate.
set -uo pipefail
cd "$(dirname "$0")/../.." || exit 1
. scripts/env.sh
. scripts/steps.sh

# The installations often wait for the network. The Rust tests wait for their end, or report their failure.
{ scripts/python-env.sh && scripts/python-env.sh moto; } >/dev/null 2>&1 &
compile_tests

step scripts python3 -m unittest discover --verbose --start-directory scripts
step python python3 -m unittest discover --verbose --start-directory python/tests --top-level-directory python
step rust scripts/suites/test-rust.sh --quick
summary || exit

if [ -n "${MUSTER_NO_SKIPS:-}" ] && [ -s "$steps/skips" ]; then
    echo "error: make test has skipped tests, and the gate would never run them"
    echo "hint: add those that need root or a peer to tests/slow-tests.txt, or remove them from tests/quick-clusters.txt"
    exit 1
fi
