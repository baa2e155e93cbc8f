#!/usr/bin/env bash
# Prints the path of the `muster` binary of an earlier commit, and builds it from the history if it
# is not in the cache:
#
#   scripts/released.sh 1ec8edf               unoptimised, for tests of rolling upgrades
#   scripts/released.sh --optimised 1ec8edf   for upgrades of packages and paired benchmarks
#
# With --cached it never builds: it prints the path, or fails if the binary is not there.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/env.sh

cached=0
optimised=''
while [ "$#" -gt 1 ]; do
    case "$1" in
    --cached) cached=1 ;;
    --optimised) optimised=--optimised ;;
    *) break ;;
    esac
    shift
done
if [ "$#" -ne 1 ] || [[ $1 == -* ]]; then
    echo "usage: scripts/released.sh [--cached] [--optimised] COMMIT" >&2
    exit 2
fi

if [ -n "$optimised" ]; then
    binary="$MUSTER_CACHE/released/$1/muster" profile=release dir=release minutes=45
else
    binary="$MUSTER_CACHE/released/$1/debug/muster" profile=dev dir=debug minutes=15
fi
if [ -x "$binary" ]; then
    echo "$binary"
    exit 0
fi
if [ "$cached" = 1 ]; then
    echo "no binary of $1 in the cache; scripts/released.sh ${optimised:+$optimised }$1 builds it" >&2
    exit 1
fi
if ! commit=$(git rev-parse --verify --quiet "$1^{commit}"); then
    echo "error: commit $1 is not in the history of this clone" >&2
    echo "hint: git fetch --unshallow" >&2
    exit 1
fi

mkdir -p "$(dirname "$binary")"
source=$(mktemp -d "$MUSTER_CACHE/released-XXXXXX")
trap 'rm -rf "$source"' EXIT
git archive "$commit" | tar -x -C "$source"
echo "released: building $1, once; this takes about $minutes minutes on two cores" >&2
# In its own directory, the commit has its own settings of Cargo. Only the program is kept, so incremental state
# and debug data would be of no use.
(cd "$source" && CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false \
    cargo build --profile "$profile" --locked --target-dir target --bin muster >&2)
cp "$source/target/$dir/muster" "$binary.part"
mv "$binary.part" "$binary"
echo "$binary"
