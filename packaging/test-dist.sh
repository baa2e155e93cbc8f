#!/usr/bin/env bash
# Installs the wheel, the .deb and the .rpm of `make dist`, each in an empty directory, and runs a job with each
# installed program. Nothing on this machine changes. It guards a release, so it never skips.
set -euo pipefail
cd "$(dirname "$0")/.."

die() {
    printf 'error: %s\nhint: %s\n' "$1" "$2" >&2
    exit 1
}
dist=$PWD/target/dist
case "$(uname -m)" in aarch64) arch=arm64 machine=aarch64 ;; *) arch=amd64 machine=x86_64 ;; esac
compgen -G "$dist/muster_*_$arch.sha256" >/dev/null || die "target/dist has no files for $arch" "make dist"
[ "$(id -u)" -eq 0 ] || die "the installation of packages needs root" "sudo make test-dist"
for tool in dpkg rpm systemd-sysusers; do
    command -v "$tool" >/dev/null || die "$tool is missing" "apt-get install dpkg rpm systemd"
done

. packaging/empty-root.sh
export PYTHONDONTWRITEBYTECODE=1
# Tasks may run as another user.
chmod 755 "$work"
version=$(packaging/release.py version)

run_job() { # run_job KIND PROGRAM
    [ "$("$2" --version)" = "muster $version" ] || fail "the program of the $1 is not version $version"
    MUSTER_BIN=$2 PYTHONPATH=tests/real python3 tests/wheel/run_job.py || fail "the job of the $1"
    echo "packages: the $1 was installed, and has run a job"
}

(cd "$dist" && quietly sha256sum --check --strict muster_*_"$arch".sha256)

venv=$work/venv
quietly python3 -m venv "$venv"
quietly "$venv/bin/pip" install --no-cache-dir "$dist"/muster_cluster-*_"$machine".whl
quietly "$venv/bin/python3" -I -c 'import muster'
run_job wheel "$venv/bin/muster"

root=$work/deb
new_root "$root" "$venv/bin/muster"
deb --install "$dist"/muster_*_"$arch".deb
installed "$root"
run_job .deb "$root/usr/bin/muster"

root=$work/rpm
new_root "$root" "$venv/bin/muster"
red --install "$dist"/muster-[0-9]*."$machine".rpm
installed "$root"
run_job .rpm "$root/usr/bin/muster"
