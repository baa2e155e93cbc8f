#!/usr/bin/env bash
# Installs missing tools for bench/counts.py. They are optional: without root, apt or a network the
# script prints this and exits with 0, and bench/counts.py lists the counts that it skips. It prints
# nothing if all tools are installed.
set -euo pipefail

packages=()
for tool in strace valgrind; do
    command -v "$tool" >/dev/null 2>&1 || packages+=("$tool")
done
[ "${#packages[@]}" -gt 0 ] || exit 0

if [ "$(id -u)" -ne 0 ] || ! command -v apt-get >/dev/null 2>&1; then
    echo "counts: missing ${packages[*]}: counts that need them are skipped" >&2
    exit 0
fi
echo "counts: installing ${packages[*]} (apt)" >&2
apt() { DEBIAN_FRONTEND=noninteractive apt-get -qq -o Dpkg::Use-Pty=0 -o DPkg::Lock::Timeout=300 "$@" >/dev/null 2>&1; }
if ! apt install -y --no-install-recommends "${packages[@]}"; then
    apt update || true
    apt install -y --no-install-recommends "${packages[@]}" \
        || echo "counts: apt could not install ${packages[*]}: counts that need them are skipped" >&2
fi
