#!/usr/bin/env bash
# Builds muster, muster-bench and the emulator muster-cloud-metadata, and prints the path of muster.
#
#   scripts/build.sh release   optimised, into target/release
#   scripts/build.sh debug     as `cargo build` does, into target/debug
#   scripts/build.sh demo      the same, but only muster
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/env.sh

programs=(muster muster-bench muster-cloud-metadata)
case "${1:-}" in
release) profile=release dir=release minutes=45 ;;
debug) profile=dev dir=debug minutes=15 ;;
demo) profile=dev dir=debug minutes=15 programs=(muster) ;;
*)
    echo "usage: scripts/build.sh release|debug|demo" >&2
    exit 2
    ;;
esac
target=$(cargo metadata --no-deps --format-version 1 \
    | python3 -c 'import json, sys; print(json.load(sys.stdin)["target_directory"])')
if [ ! -e "$target/$dir/muster" ]; then
    echo "build: the first build takes about $minutes minutes on two cores" >&2
    [ -d "$MUSTER_CACHE/rocksdb" ] || command -v micromamba mamba conda >/dev/null \
        || echo "build: RocksDB adds about 10 minutes, once; with micromamba or conda, it would be downloaded" >&2
fi

# With --workspace, other crates have the same features as in the tests, so nothing is compiled twice.
# shellcheck disable=SC2086  # the flags must be split into words
cargo build ${MUSTER_CARGO_FLAGS:-} --profile "$profile" --workspace "${programs[@]/#/--bin=}" >&2
# The manual names this place, also for users who have chosen another target directory.
if [ ! "$target" -ef target ]; then
    mkdir -p "target/$dir"
    for program in "${programs[@]}"; do cp --remove-destination "$target/$dir/$program" "target/$dir"; done
fi
echo "$PWD/target/$dir/muster"
