# shellcheck shell=bash
# Installs packages in an empty directory, for test.sh and test-dist.sh. It needs root. The directories are
# $work/deb and $work/rpm, and are removed at the exit.

root=''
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
new_root() { # new_root DIR PROGRAM
    local tool file
    mkdir -p "$1"/{dev,etc,proc,run,tmp,usr/bin,usr/lib,var/lib/dpkg/updates}
    for file in bin lib lib64; do
        mkdir -p "$1/usr/$file" && ln -s "usr/$file" "$1/$file"
    done
    for tool in sh cat chgrp chmod cp mkdir rm rmdir sed systemd-sysusers systemd-tmpfiles "$2"; do
        tool=$(command -v "$tool")
        [ "$tool" = "$2" ] || cp -L "$tool" "$1/usr/bin/"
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

# The package managers for the directory $root. It has none of the packages that provide the libraries.
deb() { quietly dpkg --root="$root" --force-depends --log=/dev/null "$@"; }
red() { quietly rpm --root="$root" --nodeps "$@"; }
