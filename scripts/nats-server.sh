#!/usr/bin/env bash
# Prints the directory of nats-server. If it is not installed, unpacks Debian's package into the cache,
# which needs no root and starts no daemon.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/env.sh

folder="$MUSTER_CACHE/nats"
PATH="$PATH:/usr/sbin:$folder/usr/sbin:$folder/usr/bin"
if ! command -v nats-server >/dev/null 2>&1; then
    mkdir -p "$folder"
    (cd "$folder" && apt_get download nats-server && dpkg -x nats-server_*.deb . && rm nats-server_*.deb) >&2
fi
program=$(command -v nats-server)
dirname "$program"
