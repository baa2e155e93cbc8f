#!/usr/bin/env bash
# Prints the path of promtool, which checks metrics and alert rules, for `make test-system`. The server
# `prometheus` is in the same directory. If they are missing, Debian's package is unpacked into the
# cache; it is not installed, because that would start a daemon. If this fails, the script prints the
# reason and exits with 1, and the tests are skipped.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/env.sh

if promtool=$(command -v promtool) && [ -x "$(dirname "$promtool")/prometheus" ]; then
    echo "$promtool"
    exit 0
fi
tools="$MUSTER_CACHE/prometheus/usr/bin"
if ! [ -x "$tools/promtool" ] || ! [ -x "$tools/prometheus" ]; then
    if ! { command -v apt-get && command -v dpkg-deb; } >/dev/null; then
        echo "promtool: not installed, and there is no apt-get to download it" >&2
        exit 1
    fi
    dir=$(mktemp -d)
    trap 'rm -rf "$dir"' EXIT
    echo "promtool: downloading Debian's prometheus (20 MB, once); nothing is installed or started" >&2
    # apt downloads as another user, who needs access to the directory.
    chmod 755 "$dir"
    (cd "$dir" && apt_get download prometheus) \
        || { echo "promtool: apt could not download prometheus" >&2; exit 1; }
    mkdir -p "$dir/all" "$tools"
    dpkg-deb --extract "$dir"/prometheus_*.deb "$dir/all"
    mv -f "$dir/all/usr/bin/prometheus" "$dir/all/usr/bin/promtool" "$tools/"
fi
echo "$tools/promtool"
