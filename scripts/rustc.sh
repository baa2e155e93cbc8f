#!/usr/bin/env bash
# Cargo calls the compiler through this script (.cargo/config.toml). It lowers the optimisation of some test
# programs. A profile of cargo cannot do that without compiling their libraries a second time.
set -euo pipefail

[[ " $* " == *" --test "* && " $* " == *" opt-level="* ]] || exec "$@"
case "${CARGO_PKG_NAME:-}" in
    # Optimisation takes minutes and saves little, because these tests mostly wait for clocks and processes.
    muster | muster-bench | muster-bench-research | muster-drivers | muster-store | muster-tests | muster-worker)
        level=0
        ;;
    # It simulates its log.
    muster-coordinator) level=1 ;;
    *) exec "$@" ;;
esac
# The last value of an option counts.
exec "$@" -C "opt-level=$level" -C codegen-units=16
