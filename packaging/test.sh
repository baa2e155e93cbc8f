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

work=$(mktemp -d)
clean() {
    for root in "$work/deb" "$work/rpm"; do umount "$root/proc" 2>/dev/null || true; done
    rm -rf --one-file-system "$work"
}
trap clean EXIT
fail() { echo "packages: FAILED: $*" >&2; exit 1; }
# Runs a command whose output matters only if it fails.
quietly() { "$@" >"$work/log" 2>&1 || { cat "$work/log" >&2; fail "$*"; }; }

# A root directory with a shell, the tools of the maintainer scripts, and the libraries of all programs.
new_root() { # new_root DIR
    local tool file
    mkdir -p "$1"/{dev,etc,proc,run,tmp,usr/bin,usr/lib,var/lib/dpkg/updates}
    for file in bin lib lib64; do
        mkdir -p "$1/usr/$file" && ln -s "usr/$file" "$1/$file"
    done
    for tool in sh cat chgrp chmod cp mkdir rm rmdir systemd-sysusers systemd-tmpfiles "$program"; do
        tool=$(command -v "$tool")
        [ "$tool" = "$program" ] || cp -L "$tool" "$1/usr/bin/"
        ldd "$tool" | grep -o '/[^ ]*' | while read -r file; do
            mkdir -p "$1$(dirname "$file")" && cp -L "$file" "$1$file"
        done
    done
    # systemd-tmpfiles requires it.
    mount -t proc proc "$1/proc"
    touch "$1/dev/null" "$1/var/lib/dpkg/status"
    echo 'root:x:0:0::/:/bin/sh' >"$1/etc/passwd"
    echo 'root:x:0:' >"$1/etc/group"
}

# What must be true after an installation in $1.
installed() {
    chroot "$1" /usr/bin/muster --version >/dev/null || fail "the installed program does not start"
    local found
    found=$(cd "$1" && stat -c '%n %a %u:%g' etc/muster{,/tls,/coordinator.toml,/worker.toml,/gateway.toml} \
        var/lib/muster/*)
    diff - <(echo "$found") <<'TXT' || fail "wrong owners or permissions (left: expected)"
etc/muster 750 0:970
etc/muster/tls 750 0:970
etc/muster/coordinator.toml 640 0:970
etc/muster/worker.toml 640 0:970
etc/muster/gateway.toml 640 0:970
var/lib/muster/backups 700 970:970
var/lib/muster/coordinator 700 970:970
var/lib/muster/worker 711 0:0
TXT
    for file in prometheus/alerts.yaml grafana/muster.json; do
        [ -s "$1/usr/share/muster/$file" ] || fail "$file is missing"
    done
    for daemon in coordinator worker; do
        grep -qx "data_dir = \"/var/lib/muster/$daemon\"" "$1/etc/muster/$daemon.toml" \
            || fail "$daemon.toml does not set the data directory"
    done
    grep -qx 'data_dir = "/var/lib/muster-gateway"' "$1/etc/muster/gateway.toml" \
        || fail "gateway.toml does not set the data directory"
    [ -s "$1/usr/lib/systemd/system/muster-gateway.service" ] || fail "the unit of the gateway is missing"
}
# An upgrade and a removal must keep what an operator has written.
operate() { echo '# by the operator' >>"$1/etc/muster/worker.toml"; touch "$1/var/lib/muster/coordinator/member.toml"; }
kept() { grep -q 'by the operator' "$1/etc/muster/worker.toml" || fail "the upgrade changed worker.toml"; }

build() { # build DIR VERSION PROGRAM
    quietly env MUSTER_PACKAGE_VERSION="$2" packaging/build.sh --fast --out "$1" --program "$3" --texts "$texts"
}
# Any program will do for the old version, and a small one is packaged faster.
build "$work/old" 0.5.0 /usr/bin/true
build "$work/new" 0.6.0 "$program"
(cd "$work/new" && quietly sha256sum --check ./*.sha256)

if command -v systemd-analyze >/dev/null; then
    mkdir "$work/units"
    cp ansible/roles/common/files/usr/lib/systemd/system/* "$work/units"
    sed -i "s|/usr/bin/muster|$(realpath "$program")|" "$work"/units/*
    verified=$(systemd-analyze --man=no verify "$work"/units/* 2>&1 || true)
    ! grep -F muster- <<<"$verified" || fail "systemd rejects a unit"
fi

root="$work/deb"
new_root "$root"
deb() { quietly dpkg --root="$root" --force-depends --log=/dev/null "$@"; }
deb --install "$work"/old/muster_*.deb
installed "$root"
operate "$root"
deb --install "$work"/new/muster_*.deb "$work"/new/muster-dbgsym_*.deb
installed "$root"
kept "$root"
deb --remove muster-dbgsym muster
kept "$root"
deb --purge muster
[ ! -e "$root/etc/muster/worker.toml" ] || fail "the purge keeps the settings"
[ -e "$root/var/lib/muster/coordinator/member.toml" ] || fail "the removal deletes the state of the cluster"
[ -z "$(find "$root/usr" -name '*muster*')" ] || fail "files are left: $(find "$root/usr" -name '*muster*')"

root="$work/rpm"
new_root "$root"
# The directory has none of the packages that provide the libraries.
red() { quietly rpm --root="$root" --nodeps "$@"; }
red --install "$work"/old/muster-0*.rpm
installed "$root"
operate "$root"
red --upgrade "$work"/new/muster-0*.rpm "$work"/new/muster-debuginfo-*.rpm
installed "$root"
kept "$root"
red --erase muster-debuginfo muster
kept "$root"
[ -e "$root/var/lib/muster/coordinator/member.toml" ] || fail "the removal deletes the state of the cluster"
[ -z "$(find "$root/usr" -name '*muster*')" ] || fail "files are left: $(find "$root/usr" -name '*muster*')"

echo "packages: .deb and .rpm were installed, upgraded and removed ($SECONDS s)"
