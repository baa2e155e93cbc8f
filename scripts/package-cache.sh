#!/usr/bin/env bash
# Keeps the compiled outside packages from one run of `.ci/run` for the next, whose clone has no build results.
#
#   scripts/package-cache.sh restore   into a checkout without target/
#   scripts/package-cache.sh save
#
# The crates of Muster are left out: Cargo compares their files by time, and could take those of another checkout
# for current. It knows outside packages by version and settings, and compiles again what does not fit.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/env.sh

archive="$MUSTER_CACHE/outside-packages.tar"
case "${1:-}" in
restore)
    [ ! -e target ] && [ -e "$archive" ] || exit 0
    mkdir -p target/debug
    tar --extract --file "$archive" --directory target/debug || rm -rf target
    ;;
save)
    cd target/debug
    # The format keeps the fractions of seconds, which Cargo compares.
    tar --create --format posix --file "$archive.$$" --exclude '*muster*' --exclude '*librocksdb?sys*' build
    mv "$archive.$$" "$archive"
    ;;
*)
    echo "usage: scripts/package-cache.sh restore|save" >&2
    exit 2
    ;;
esac
