#!/usr/bin/env bash
# `make quick`: runs the checks and tests that scripts/quick.py chooses for a change, up to the first failure.
#
#   scripts/suites/quick.sh [--dry-run] [--base COMMIT]
# shellcheck disable=SC2317,SC2329  # the commands of scripts/quick.py call the functions
set -uo pipefail
cd "$(dirname "$0")/../.." || exit 1
export MUSTER_INCREMENTAL="${MUSTER_INCREMENTAL:-1}"
. scripts/env.sh
. scripts/steps.sh
# Another program would not have the change.
unset MUSTER_BIN

is_dry=''
[ "${1:-}" != --dry-run ] || { is_dry=1 && shift; }
left_out=()

run() { # run NAME COMMAND…
    if [ -n "$is_dry" ]; then
        echo "$1: ${*:2}"
    elif [ -s "$steps/failures" ]; then
        leave_out "the step $1, because an earlier one has failed"
    else
        step "$@"
    fi
}

leave_out() { left_out+=("$1"); }

clippy() {
    # shellcheck disable=SC2086  # the flags must be split into words
    no_warnings cargo clippy ${MUSTER_CARGO_FLAGS:-} --quiet --keep-going "$@"
}

plan=$(scripts/quick.py "$@") || exit
[ -n "$plan" ] || exit 0
eval "$plan"
printf '\n== left out\n'
printf '%s\n' "${left_out[@]}"
[ -n "$is_dry" ] || summary
