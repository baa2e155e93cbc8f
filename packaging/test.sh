#!/usr/bin/env bash
# Builds the packages from the program of `make build`, and installs, upgrades and removes them in an empty
# directory. Nothing on this machine changes. Parts whose tools are missing are skipped with the reason.
#
#   packaging/test.sh [PROGRAM [TEXTS]]     as in packaging/build.sh
set -euo pipefail
cd "$(dirname "$0")/.."
program=${1:-target/release/muster} texts=${2:-${1:-target/release/muster}}

skip() { echo "packages: skipped, $1"; exit 0; }
[ "$(id -u)" -eq 0 ] || skip "needs root for chroot"
for tool in dpkg-deb dpkg rpmbuild rpm objcopy systemd-sysusers; do
    command -v "$tool" >/dev/null || skip "$tool is missing (apt-get install dpkg rpm binutils systemd)"
done

. packaging/empty-root.sh

# An upgrade and a removal must keep what an operator has written.
operate() { echo '# by the operator' >>"$1/etc/muster/worker.toml"; touch "$1/var/lib/muster/coordinator/member.toml"; }
kept() { grep -q 'by the operator' "$1/etc/muster/worker.toml" || fail "the upgrade changed worker.toml"; }

build() { # build DIR VERSION PROGRAM
    quietly env MUSTER_PACKAGE_VERSION="$2" packaging/build.sh --fast --out "$1" --program "$3" --texts "$texts"
}
# Any program will do for the old version, and a small one is packaged faster.
build "$work/old" 0.6.0 /usr/bin/true
build "$work/new" 0.7.0 "$program"
(cd "$work/new" && quietly sha256sum --check ./*.sha256)

if command -v systemd-analyze >/dev/null; then
    mkdir "$work/units"
    cp ansible/roles/common/files/usr/lib/systemd/system/* "$work/units"
    sed -i "s|/usr/bin/muster|$(realpath "$program")|" "$work"/units/*
    verified=$(systemd-analyze --man=no verify "$work"/units/* 2>&1 || true)
    ! grep -F muster- <<<"$verified" || fail "systemd rejects a unit"
fi

# Puts a program into the root that runs these commands.
stand_in() { printf '#!/bin/sh\n%s\n' "$2" >"$root/usr/bin/$1" && chmod 0755 "$root/usr/bin/$1"; }

# Upgrades with this command on a machine whose worker runs. A stand-in for systemctl notes each restart.
upgrade_running_worker() {
    mkdir -p "$root/run/systemd/system" "$root/etc/default"
    # shellcheck disable=SC2016  # the stand-in expands the variables
    stand_in systemctl 'case "$*" in
        *is-active*) [ "$3" = muster-worker.service ] ;;
        try-restart*) echo "$2" >>/tmp/restarted ;;
        esac'

    stand_in muster 'echo muster 0.5.0'
    ! ("$@") 2>"$work/refusal" || fail "the package replaces a running worker of 0.5.0"
    grep -q 'a rolling upgrade needs 0.6.0' "$work/refusal" || fail "no next step: $(cat "$work/refusal")"

    stand_in muster 'echo muster 0.6.0'
    # Only the real program judges its settings.
    if [ "$program" = "$texts" ]; then
        echo 'MUSTER_WORKER_CPUS=many' >"$root/etc/default/muster-worker"
        "$@"
        grep -q 'still runs the previous version' "$work/log" || fail "no warning: $(cat "$work/log")"
        [ ! -e "$root/tmp/restarted" ] || fail "the worker is restarted although the new program refuses to run"
    fi

    printf '%s\n' '# by the operator' 'MUSTER_WORKER_JOIN="127.0.0.1:7070"' >"$root/etc/default/muster-worker"
    "$@"
    grep -qsx muster-worker.service "$root/tmp/restarted" || fail "the worker is not restarted: $(cat "$work/log")"
    rm -r "${root:?}"/{run/systemd,usr/bin/systemctl,etc/default/muster-worker}
}

root="$work/deb"
new_root "$root" "$program"
deb --install "$work"/old/muster_*.deb
installed "$root"
operate "$root"
upgrade_running_worker deb --install "$work"/new/muster_*.deb
deb --install "$work"/new/muster-dbgsym_*.deb
installed "$root"
kept "$root"
deb --remove muster-dbgsym muster
kept "$root"
mkdir -p "$root/etc/default"
echo '# Written by Ansible, from muster_store_environment.' >"$root/etc/default/muster-worker"
echo '# by the operator' >"$root/etc/default/muster-coordinator"
touch "$root/etc/muster/metrics-token"
deb --purge muster
[ ! -e "$root/etc/default/muster-worker" ] || fail "the purge keeps the credentials that Ansible has written"
[ ! -e "$root/etc/muster/metrics-token" ] || fail "the purge keeps a token"
[ -e "$root/etc/default/muster-coordinator" ] || fail "the purge deletes a file of the operator"
[ ! -e "$root/etc/muster/worker.toml" ] || fail "the purge keeps the settings"
[ -e "$root/var/lib/muster/coordinator/member.toml" ] || fail "the removal deletes the state of the cluster"
[ -z "$(find "$root/usr" -name '*muster*')" ] || fail "files are left: $(find "$root/usr" -name '*muster*')"

root="$work/rpm"
new_root "$root" "$program"
red --install "$work"/old/muster-0*.rpm
installed "$root"
operate "$root"
upgrade_running_worker red --upgrade --replacepkgs "$work"/new/muster-0*.rpm
red --install "$work"/new/muster-debuginfo-*.rpm
installed "$root"
kept "$root"
red --erase muster-debuginfo muster
kept "$root"
[ -e "$root/var/lib/muster/coordinator/member.toml" ] || fail "the removal deletes the state of the cluster"
[ -z "$(find "$root/usr" -name '*muster*')" ] || fail "files are left: $(find "$root/usr" -name '*muster*')"

echo "packages: .deb and .rpm were installed, upgraded and removed ($SECONDS s)"
