#!/bin/sh
# Runs before the files of the package are removed. Debian passes `remove`, rpm the number of versions that
# remain. An upgrade changes nothing here.
set -e
case "$1" in
    remove | 0) ;;
    *) exit 0 ;;
esac
[ -d /run/systemd/system ] || exit 0
if systemctl --quiet is-active muster-worker.service; then
    echo "muster: the tasks on this machine end when their leases expire"
fi
systemctl disable --now muster-backup.timer muster-gateway.service muster-worker.service \
    muster-coordinator.service || true
