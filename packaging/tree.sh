#!/usr/bin/env bash
# Writes the files of the packages into a directory, as they are on an installed machine. Completions, man
# pages and settings come from the program itself.
#
#   packaging/tree.sh DIR PROGRAM TEXTS
#
# PROGRAM is packaged. TEXTS is the same version, and runs on this machine.
set -euo pipefail
dir=$(realpath -m "$1") program=$(realpath "$2") texts=$(realpath "$3")
cd "$(dirname "$0")/.."

put() { install -D -m 0644 "$1" "$dir/$2"; }
# Variables of this machine must not become settings.
text() { # text FILE ARGUMENTS…
    mkdir -p "$(dirname "$dir/$1")"
    env -i PATH="$PATH" HOME=/nonexistent "$texts" "${@:2}" >"$dir/$1"
}

install -D -m 0755 "$program" "$dir/usr/bin/muster"

env -i PATH="$PATH" HOME=/nonexistent "$texts" man "$dir/usr/share/man/man1" >/dev/null 2>&1
gzip -9n "$dir"/usr/share/man/man1/*.1
text usr/share/bash-completion/completions/muster completions bash
text usr/share/fish/vendor_completions.d/muster.fish completions fish
text usr/share/zsh/site-functions/_muster completions zsh

# The maintainer scripts copy these files to /etc/muster if there are none, and never change them afterwards.
text usr/share/muster/coordinator.toml coordinator --data-dir /var/lib/muster/coordinator --print-config
text usr/share/muster/worker.toml worker --data-dir /var/lib/muster/worker --print-config
text usr/share/muster/gateway.toml gateway --data-dir /var/lib/muster-gateway --print-config

# The units and the settings of the system. They are in the Ansible collection, because ansible-galaxy only
# installs what is in its directory.
roles=ansible/roles
(cd $roles/common/files && find usr -type f) | while read -r file; do
    put "$roles/common/files/$file" "$file"
done
put $roles/monitoring/files/alerts.yaml usr/share/muster/prometheus/alerts.yaml
put $roles/monitoring/files/dashboard.json usr/share/muster/grafana/muster.json
put LICENSE usr/share/doc/muster/copyright
put CHANGELOG.md usr/share/doc/muster/CHANGELOG.md
gzip -9n "$dir/usr/share/doc/muster/CHANGELOG.md"
