#!/usr/bin/env bash
# Installs podman and the shell of the test image for the tests of containers, if that is safe. They
# are optional: otherwise the script prints the reason and exits with 0, and the tests are skipped.
# It prints nothing if they are installed.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/env.sh

packages=()
has_program podman || packages+=(podman)
has_program runc || packages+=(runc)
has_program unsquashfs || packages+=(squashfs-tools)
has_program busybox || packages+=(busybox-static)
# With systemd, podman starts services, and runc can replace the one of a running docker.
install_packages --services "the tests of containers are skipped" "${packages[@]}" || true
