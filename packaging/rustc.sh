#!/usr/bin/env bash
# Cargo calls the compiler through this script (RUSTC_WRAPPER) to record a profile, or to use one.
#
#   MUSTER_PROFILE_RECORD=DIR   the program counts its branches into files in DIR
#   MUSTER_PROFILE_USE=FILE     the program is optimised for these counts
#
# A profile finds functions by their symbols, which depend on cargo's settings, so both builds must have the
# same settings. RUSTFLAGS would also reach the compiler of C, whose version of LLVM has another format.
set -euo pipefail

# Build scripts and macros have no target.
[[ " $* " == *" --target "* && " $* " == *" --out-dir "* ]] || exec "$@"

command=("$@")
if [ -n "${MUSTER_PROFILE_RECORD:-}" ]; then
    # This program need not be fast, so the slowest steps of the compiler are left out.
    command=()
    for argument in "$@"; do
        case "$argument" in
            lto=fat | linker-plugin-lto) command+=(embed-bitcode=no) ;;
            debuginfo=*) command+=(debuginfo=0) ;;
            linker=*)
                export MUSTER_LINKER=${argument#linker=}
                command+=("linker=$(dirname "$0")/linker.sh")
                ;;
            *) command+=("$argument") ;;
        esac
    done
    command+=(-Cllvm-args=-inline{,hint}-threshold=0)
    # With %c the counters are in a mapped file, so that killed processes count too.
    command+=("-Cprofile-generate=$MUSTER_PROFILE_RECORD/%c" -Cllvm-args=-runtime-counter-relocation)
elif [ "${CARGO_PKG_NAME:-}" != muster-gateway ]; then
    # No benchmark of profile.sh runs the gateway, and the compiler would take all its code for rare.
    command+=("-Cprofile-use=$MUSTER_PROFILE_USE")
fi
# A mapped file cannot record the targets of indirect calls.
command+=(-Cllvm-args=-disable-vp)
# Level "s" forbids inlining even where the profile asks for it.
[[ " $* " != *" opt-level=s "* || "${CARGO_PKG_NAME:-}" != muster-* ]] \
    || command+=(-Cllvm-args=-force-remove-attribute=optsize)
exec "${command[@]}"
