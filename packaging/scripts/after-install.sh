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

# Checks a daemon's configuration with the new program, and with the settings among its unit's variables. That
# file is for systemd, which expands nothing, so a shell must not run it.
check_config() (
    settings=$(sed -nE "/^MUSTER_[A-Z0-9_]+=/{s/=[\"'](.*)[\"']\$/=\1/;p}" "/etc/default/muster-$1" 2>/dev/null) || true
    while read -r setting; do
        [ -z "$setting" ] || export "${setting?}"
    done <<END
$settings
END
    /usr/bin/muster "$1" --config "/etc/muster/$1.toml" --check-config >/dev/null
)
# The tasks continue while the agent restarts. An agent that cannot take them over would let them end.
if systemctl --quiet is-active muster-worker.service && ! check_config worker; then
    echo "muster: the worker on this machine still runs the previous version."
    echo "muster: when the error above is fixed: systemctl restart muster-worker"
else
    systemctl try-restart muster-worker.service || true
fi
if systemctl --quiet is-active muster-gateway.service; then
    echo "muster: the gateway on this machine still runs the previous version."
    echo "muster: when another gateway takes its requests: systemctl restart muster-gateway"
fi
if systemctl --quiet is-active muster-coordinator.service; then
    echo "muster: the member on this machine still runs the previous version."
    check_config coordinator || echo "muster: fix the error above before its restart."
    echo "muster: when all members are upgraded, restart them one after another: muster cluster restart"
fi
