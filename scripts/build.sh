#!/usr/bin/env bash
# Builds muster, muster-bench and the emulator muster-cloud-metadata into target/release/ of this
# checkout. Called by make.
# scripts/env.sh documents the cache with all other build results.
#
#   scripts/build.sh        optimised, into target/release/
#   scripts/build.sh tests  the same, and the test programs, which use the cores that would be idle
#   scripts/build.sh debug  only muster, without optimisation, into target/debug/: takes half the time
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/env.sh

profile=release output=release
binaries=(muster muster-bench muster-cloud-metadata)
targets=("${binaries[@]/#/--bin=}")
case "${1:-release}" in
release) minutes="15 to 25" ;;
tests)
    targets=(--bins --tests)
    minutes="20 to 35"
    ;;
debug)
    profile=dev output=debug
    binaries=(muster)
    targets=(--bin=muster)
    minutes="5 to 10"
    ;;
*)
    echo "error: unknown build \"$1\"" >&2
    echo "hint: scripts/build.sh [release|tests|debug]" >&2
    exit 2
    ;;
esac

# The first build takes long, so the user is told what to expect.
if [ ! -d "$CARGO_TARGET_DIR/$output" ]; then
    cat >&2 <<TXT
build: first build on this machine ($(nproc) cores), into $MUSTER_CACHE
build: about 450 Rust crates take $minutes minutes on two free cores
build: later builds use the cache and take seconds to minutes
TXT
fi

# --workspace enables the same crate features as in the tests, so that nothing is compiled twice.
# All checkouts share the target directory: the lock prevents copying the binaries of another
# checkout.
mkdir -p "$MUSTER_CACHE" "target/$output"
exec 9>"$MUSTER_CACHE/build.lock"
flock 9
# shellcheck disable=SC2086  # the flags must be split into words
cargo build ${MUSTER_CARGO_FLAGS:-} --profile "$profile" --workspace "${targets[@]}" 9>&-
python3 scripts/source_times.py "$CARGO_TARGET_DIR"

# The copy is renamed when it is complete: a running daemon keeps its old file, and no reader gets
# an incomplete one. An equal file is not replaced, so that its modification time shows when the
# program changed.
for binary in "${binaries[@]}"; do
    if ! cmp -s "$CARGO_TARGET_DIR/$output/$binary" "target/$output/$binary"; then
        cp "$CARGO_TARGET_DIR/$output/$binary" "target/$output/.$binary.$$"
        mv -f "target/$output/.$binary.$$" "target/$output/$binary"
    fi
done
