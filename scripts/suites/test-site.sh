#!/usr/bin/env bash
# Runs cluster tests on a site with three hosts and a shared file system. It needs root.
#
#   scripts/suites/test-site.sh                 on ext4 with whole seconds, then on NFS; installs 6 GB once
#   scripts/suites/test-site.sh nfs NAME…       these tests on one file system: seconds, bindfs or nfs
#   scripts/suites/test-site.sh short           part of `make test-system`, with bindfs for NFS
#
# If this kernel has no NFS, that part runs in a virtual machine. MUSTER_QEMU_ACCEL=kvm makes it many times faster.
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/env.sh

if [ "$(id -u)" -ne 0 ] || ! unshare --net --mount --pid --fork true 2>/dev/null; then
    echo "site: skipped, it needs root for namespaces and mounts" >&2
    exit 0
fi
provide() { # provide PROGRAM PACKAGE…
    has_program "$1" || install_packages --services "the tests of the site are skipped" "${@:2}" || exit 0
}
provide ip iproute2
provide mkfs.ext4 e2fsprogs
use_program
# With the targets of the gate, so that nothing is compiled twice.
# shellcheck disable=SC2086  # the flags must be split into words
tests=$(cargo test ${MUSTER_CARGO_FLAGS:-} --workspace --test cluster --no-run --message-format json \
    | sed -n 's/.*"executable":"\([^"]*\/cluster-[^"]*\)".*/\1/p')
export MUSTER_SCALE=${MUSTER_SCALE:-gate} PYTHONDONTWRITEBYTECODE=1

on() { # on FILE_SYSTEM [NAME…]
    echo "site: $1" >&2
    if [ "$1" = nfs ] && ! modprobe --quiet --all nfsd nfsv4 2>/dev/null; then
        provide qemu-system-x86_64 qemu-system-x86
        provide debootstrap debootstrap systemd-container openssh-client
        ansible/tests/virtual_site.py "$tests" "${@:2}"
        return
    fi
    [ "$1" != nfs ] || provide exportfs nfs-kernel-server
    [ "$1" != bindfs ] || provide bindfs bindfs
    tests/site/site.sh "$1" tests/site/run.sh "$tests" "${@:2}"
}

status=0
case "${1:-}" in
short)
    if [ ! -e /dev/fuse ] || [ ! -e /dev/loop-control ]; then
        echo "site: skipped, this machine has no FUSE or no loop devices" >&2
        exit 0
    fi
    on seconds site::quick_task site::newest_save site::ranks_reach || status=1
    on bindfs site::program_removes site::newest_save || status=1
    ;;
'')
    MUSTER_TORCH=$(scripts/python-env.sh torch) on seconds || status=1
    on nfs || status=1
    ;;
*) on "$@" || status=1 ;;
esac
exit "$status"
