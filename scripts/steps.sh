# shellcheck shell=bash
# Runs the steps of `make check`, `make quick` and the targets of tests. A failure does not prevent later steps.

steps=$(mktemp -d)
trap 'rm -rf "$steps"' EXIT
touch "$steps/times" "$steps/skips" "$steps/failures"

step() { # step NAME COMMAND…
    local name=$1 from=$SECONDS result=passed
    shift
    printf '\n== %s\n' "$name"
    # With a pipe, a daemon that a failed test has left behind would keep the step from ending.
    : >"$steps/output"
    sleep infinity >/dev/null 2>&1 &
    local running=$!
    tail --pid "$running" --sleep-interval 0.1 -n +1 -f "$steps/output" &
    local shown=$!
    trap 'kill "$running"; exit 130' INT TERM
    if ! ("$@") >>"$steps/output" 2>&1; then
        result=FAILED
        echo "$name: $*" >>"$steps/failures"
    fi
    trap - INT TERM
    kill "$running"
    wait "$running" "$shown" 2>/dev/null
    printf '%-14s %5s s  %s\n' "$name" "$((SECONDS - from))" "$result" >>"$steps/times"
    grep -aE "(^|[^[:alnum:]_])skipped([:,] | ['\"])| (is|are) skipped" "$steps/output" | sort -u \
        | sed "s/^ */$name: /" >>"$steps/skips"
}

# `-D warnings` would stop at the first crate, and share no results with a plain `cargo clippy`.
no_warnings() {
    local output status=0
    output=$("$@" --color never 2>&1) || status=$?
    [ -z "$output" ] || echo "$output"
    ! grep -q '^warning' <<<"$output" && return "$status"
}

# Compiles the Rust tests and the programs, and sets MUSTER_BIN. Needs scripts/env.sh.
compile_tests() {
    # shellcheck disable=SC2086  # the flags must be split into words
    step compile cargo test ${MUSTER_CARGO_FLAGS:-} --workspace --lib --bins --test '*' --no-run
    # The gate tests this checkout, whatever program the caller has chosen for other scripts.
    unset MUSTER_BIN
    use_program
}

# Prints the seconds of each step and all skips. Fails if a step has failed.
summary() {
    printf '\n== summary\n'
    cat "$steps/times"
    printf '\nskips: %s\n' "$(wc -l <"$steps/skips")"
    cat "$steps/skips"
    [ -s "$steps/failures" ] || return 0
    printf '\nFAILED:\n'
    cut -c 1-200 "$steps/failures"
    return 1
}

# Like `summary`, but also fails on a skip that tests/allowed-skips.txt lacks.
summary_with_listed_skips() {
    local status=0
    summary || status=1
    scripts/skips/allowed.py <"$steps/skips" || status=1
    return "$status"
}
