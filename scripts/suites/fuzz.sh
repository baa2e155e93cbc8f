#!/usr/bin/env bash
# Runs every fuzz target for MINUTES, two or more at the same time: scripts/suites/fuzz.sh 10
# An input that fails is kept in target/fuzz, and the output has the command that repeats it.
set -euo pipefail
cd "$(dirname "$0")/../.."

case "${1:-}" in
    '' | *[!0-9]* | 0*)
        echo "error: the time for each target must be a number of minutes, not '${1:-}'" >&2
        echo "hint: make fuzz MINUTES=10" >&2
        exit 2
        ;;
esac
# Another seed than in `make test`, which always has the same.
export MUSTER_FUZZ_SECONDS=$((60 * $1)) MUSTER_FUZZ_SEED="${MUSTER_FUZZ_SEED:-$(date +%s)}"
echo "seed: MUSTER_FUZZ_SEED=$MUSTER_FUZZ_SEED"
NEXTEST_PROFILE=fuzz exec scripts/suites/test-rust.sh --release fuzz_
