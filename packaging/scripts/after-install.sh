#!/bin/sh
# Runs after the files of the package are in place. Debian passes `configure OLD-VERSION`, rpm the number of
# installed versions. It starts no service, because a new machine has no join token.
set -e
case "$1" in
    configure) is_upgrade=${2:+yes} ;;
    1) is_upgrade= ;;
    2) is_upgrade=yes ;;
    *) exit 0 ;;
esac

# 1. The user and the directories.
if command -v systemd-sysusers >/dev/null; then systemd-sysusers muster.conf; fi
if command -v systemd-tmpfiles >/dev/null; then systemd-tmpfiles --create muster.conf || true; fi
# Without /proc, as in the directory of a new image, systemd creates the directories at the first boot.
mkdir -p /etc/muster

# 2. The settings belong to the operator, so an existing file never changes.
for daemon in coordinator worker gateway; do
    file=/etc/muster/$daemon.toml
    if [ ! -e "$file" ]; then
        cp "/usr/share/muster/$daemon.toml" "$file"
        chmod 0640 "$file"
        chgrp muster "$file" || true
    fi
done

# 3. The running system.
[ -d /run/systemd/system ] || exit 0
systemctl daemon-reload || true
/usr/lib/systemd/systemd-sysctl 50-muster.conf || true
systemctl kill --kill-who=main --signal=HUP systemd-logind.service || true
[ -n "$is_upgrade" ] || exit 0
# The tasks continue while the agent restarts.
systemctl try-restart muster-worker.service || true
if systemctl --quiet is-active muster-gateway.service; then
    echo "muster: the gateway on this machine still runs the previous version."
    echo "muster: when another gateway takes its requests: systemctl restart muster-gateway"
fi
if systemctl --quiet is-active muster-coordinator.service; then
    echo "muster: the member on this machine still runs the previous version."
    echo "muster: when all members are upgraded, restart them one after another: muster cluster restart"
fi
