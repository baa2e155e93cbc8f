#!/usr/bin/env bash
# Installs missing tools for muster-chaos. They are optional: without root, apt or a network the
# script prints this and exits with 0, and muster-chaos lists the faults that it skips. It prints
# nothing if all tools are installed.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/env.sh

packages=()
has_program ip || packages+=(iproute2)
has_program nft || packages+=(nftables)
has_program mkfs.ext4 || packages+=(e2fsprogs)
has_program fsfreeze || packages+=(util-linux)
install_packages "faults that need them are skipped" "${packages[@]}" || true
