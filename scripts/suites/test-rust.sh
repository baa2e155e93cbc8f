#!/usr/bin/env bash
# Runs Rust tests, also those of clusters, and installs the peers that they use.
#
#   scripts/suites/test-rust.sh failover   those with this word; arguments are passed to the test runner
#
# A first argument selects another mode:
#
#   --quick      for `make test`: not tests/slow-tests.txt, and only tests/quick-clusters.txt
#   --system     for `make test-system`: all others but tests/long-tests.txt
#   --long       for `make test-long`: that list
#   --selected   only the packages and targets that further arguments select; installs no system package
#   --units      the same in the sizes of `cargo test`, and without a build of the program
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/env.sh

provide_peers() {
    # Tools that check the REST API and the metrics. Without them these tests are skipped with a reason.
    MUSTER_API_CHECKS="$(scripts/python-env.sh api)" || MUSTER_API_CHECKS=""
    MUSTER_PROMTOOL="$(scripts/promtool.sh)" || MUSTER_PROMTOOL=""
    export MUSTER_API_CHECKS MUSTER_PROMTOOL
    MUSTER_OPENLINEAGE="$(scripts/python-env.sh lineage)" || MUSTER_OPENLINEAGE=""
    export MUSTER_OPENLINEAGE
    # An identity provider, for tests of logins.
    MUSTER_OIDC="$(scripts/node-env.sh oidc)" || MUSTER_OIDC=""
    export MUSTER_OIDC
    # The generator of the Python client, for a test and a guide. It is last in PATH, because its
    # directory has a python3 too.
    MUSTER_CLIENTS="$(scripts/python-env.sh clients)" || MUSTER_CLIENTS=""
    export MUSTER_CLIENTS PATH="$PATH${MUSTER_CLIENTS:+:$MUSTER_CLIENTS}"
    scripts/chaos-tools.sh
    scripts/ssh-tools.sh
    scripts/container-tools.sh
    scripts/slurm-tools.sh
}

run() { # run ARGUMENT…: for the test runner
    # shellcheck disable=SC2206  # the flags must be split into words
    local flags=(${MUSTER_CARGO_FLAGS:-} --no-fail-fast)
    # Tests with processes mostly wait, so there are more of them than cores.
    local threads=$(($(nproc) + 3))
    if ! cargo nextest --version >/dev/null 2>&1; then
        RUST_TEST_THREADS="${RUST_TEST_THREADS:-$threads}" cargo test "${flags[@]}" "$@" || status=$?
        return
    fi
    # Only the report of this runner has the output of tests that pass.
    local report="target/nextest/${NEXTEST_PROFILE:-default}/junit.xml"
    rm -f "$report"
    NEXTEST_TEST_THREADS="${NEXTEST_TEST_THREADS:-$threads}" cargo nextest run "${flags[@]}" "$@" || status=$?
    [ ! -e "$report" ] || sed -nE 's/^( *<system-err>)?(skipped: .*)/\2/p' "$report"
}

names() { # names LIST [OPTION]: the lines of a list as arguments, each after the option
    awk -v option="${2:-}" 'NF && !/^#/ { if (option) print option; print }' "tests/$1.txt"
}

[ "${1:-}" = --units ] || export MUSTER_SCALE="${MUSTER_SCALE:-gate}"
# The long versions of tests take longer than the default time limit of a test.
[ "${MUSTER_SCALE:-}" != full ] || export NEXTEST_PROFILE="${NEXTEST_PROFILE:-full}"
PATH="$(scripts/python-env.sh):$PATH"
MUSTER_MOTO="$(scripts/python-env.sh moto)/moto_server"
export PATH MUSTER_MOTO MUSTER_TEST_UV="${MUSTER_MOTO%/*}"
[ "${1:-}" = --units ] || use_program

# Each list selects at one level and excludes at the other, so each test belongs to exactly one of them.
# `--tests` are all targets but `cluster` and `chaos`.
status=0
# shellcheck disable=SC2046  # the names must be split into words
case "${1:-}" in
--quick)
    run --workspace --tests "${@:2}" -- $(names slow-tests --skip)
    run --workspace --test cluster "${@:2}" -- $(names quick-clusters)
    ;;
--system)
    provide_peers
    run --workspace --tests "${@:2}" -- $(names slow-tests) $(names long-tests --skip)
    run --workspace --test cluster --test chaos "${@:2}" -- $(names quick-clusters --skip) \
        $(names long-tests --skip)
    ;;
--long)
    provide_peers
    run --workspace --tests --test cluster "${@:2}" -- $(names long-tests)
    ;;
--units)
    # A crate may have no unit tests.
    NEXTEST_NO_TESTS=pass run "${@:2}"
    ;;
--selected)
    run "${@:2}"
    ;;
*)
    provide_peers
    run --workspace --lib --bins --test '*' "$@"
    ;;
esac
exit "$status"
