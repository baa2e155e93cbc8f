#!/bin/sh
# Runs after the files of the package are removed. Debian passes `remove` or `purge`, rpm the number of
# versions that remain.
set -e
case "$1" in
    remove | 0) ;;
    purge)
        # Certificates and keys stay: there may be no other copy.
        rm -f /etc/muster/coordinator.toml /etc/muster/worker.toml /etc/muster/gateway.toml
        rmdir /etc/muster/tls /etc/muster 2>/dev/null || true
        ;;
    *) exit 0 ;;
esac
if [ -d /run/systemd/system ]; then systemctl daemon-reload || true; fi
if [ -e /var/lib/muster/coordinator/member.toml ]; then
    echo "muster: /var/lib/muster stays. It contains the state and the secret of the cluster."
fi
