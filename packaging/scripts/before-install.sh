#!/bin/sh
# Runs before the files of the package are replaced. Debian passes `upgrade OLD-VERSION`, rpm the number of
# versions after the installation. If it fails, the installed package stays.
set -e
# The oldest release whose daemons can run beside those of this package.
last_release=0.6.0
case "$1" in
    upgrade | 2) ;;
    *) exit 0 ;;
esac
[ -d /run/systemd/system ] || exit 0

# The program prints `muster 0.6.0`.
installed=$(/usr/bin/muster --version) || exit 0
installed=${installed#muster }
case "$installed" in
    0.*) ;;
    *) exit 0 ;;
esac
minor() { echo "$1" | sed -E 's/^0\.([0-9]+).*/\1/'; }
[ "$(minor "$installed")" -lt "$(minor "$last_release")" ] || exit 0

for unit in muster-coordinator muster-worker; do
    if systemctl --quiet is-active "$unit.service"; then
        echo "error: $unit runs on muster $installed, and a rolling upgrade needs $last_release" >&2
        echo "hint: upgrade the cluster to $last_release first; or drain and stop all workers, stop all members," \
            "install this package on each machine, start them again, and undrain the workers" >&2
        exit 1
    fi
done
