#!/usr/bin/env bash
# Builds the packages into target/packages: .deb and .rpm, each with a package of debug symbols, a software
# bill of materials and checksums. Called by `make package`.
#
#   packaging/build.sh [--arch amd64|arm64] [--profile FILE | --program FILE] [--texts FILE] [--out DIR]
#                      [--fast]
#
#   --profile   optimise the program with this result of packaging/profile.sh
#   --program   package this program instead of compiling one; its libraries become dependencies
#   --texts     a program of the same version that runs here, for man pages and completions. Needed for
#               another architecture [default: PROGRAM]
#   --fast      hardly compress, for tests
#
# The same commit and profile give the same packages, byte by byte.
set -euo pipefail
cd "$(dirname "$0")/.."
# The bill of materials needs cargo, which may have just been installed.
. scripts/env.sh

die() {
    printf 'error: %s\nhint: %s\n' "$1" "$2" >&2
    exit 1
}
usage() {
    awk 'NR > 1 { if (!/^#/) exit; sub(/^# ?/, ""); print }' "$0" >&2
    exit 2
}

case "$(uname -m)" in aarch64) arch=arm64 ;; *) arch=amd64 ;; esac
profile='' program='' texts='' out=target/packages deb=(-Zxz -z2) rpm=w9.zstdio
while [ $# -gt 0 ]; do
    case "$1" in
        --fast) deb=(-Zgzip -z1) rpm=w1.gzdio; shift; continue ;;
        --arch | --profile | --program | --texts | --out) [ $# -ge 2 ] || usage; declare "${1#--}=$2"; shift 2 ;;
        *) usage ;;
    esac
done
[ -z "$profile" ] || [ -z "$program" ] || die "--profile has no effect on a finished program" "leave one out"
case "$arch" in
    amd64) machine=x86_64 ;;
    arm64) machine=aarch64 ;;
    *) die "unknown architecture: $arch" "use amd64 or arm64" ;;
esac
command -v dpkg-deb >/dev/null || die "dpkg-deb is missing" "apt-get install dpkg, or dnf install dpkg"
has_program rpmbuild || install_packages "no package can be built" rpm \
    || die "rpmbuild is missing" "apt-get install rpm, or dnf install rpm-build"
objcopy=$(command -v "$machine-linux-gnu-objcopy" || command -v objcopy) \
    || die "objcopy is missing" "apt-get install binutils"

# 1. The program, and its version: a commit after a release has a higher one than the release, and a commit
#    before it a lower one.
[ -n "$program" ] || program=$(packaging/binary.sh "$arch" ${profile:+--profile "$profile"})
texts=${texts:-$program}
version=$(sed -n '/^\[workspace.package\]/,/^$/s/^version = "\(.*\)"/\1/p' Cargo.toml)
if commit=$(git rev-parse --short=8 HEAD 2>/dev/null); then
    SOURCE_DATE_EPOCH=$(git log -1 --format=%ct)
    stamp="git$(date -u -d "@$SOURCE_DATE_EPOCH" +%Y%m%d%H%M%S).$commit"
    if ! git tag --points-at HEAD | grep -qx "v$version"; then
        if git rev-parse -q --verify "refs/tags/v$version" >/dev/null; then
            version="$version+$stamp"
        else
            version="$version~$stamp"
        fi
    fi
fi
# Tests set another version.
version=${MUSTER_PACKAGE_VERSION:-$version}
export SOURCE_DATE_EPOCH="${SOURCE_DATE_EPOCH:-$(date -r Cargo.toml +%s)}"

# 2. The files. The debug symbols are in a file of their own, which the program names.
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
symbols=usr/lib/debug/usr/bin/muster.debug
mkdir -p "$work/symbols/$(dirname "$symbols")" "$out"
"$objcopy" --only-keep-debug "$program" "$work/symbols/$symbols"
"$objcopy" --strip-all --add-gnu-debuglink="$work/symbols/$symbols" "$program" "$work/muster"
umask 022
packaging/tree.sh "$work/tree" "$work/muster" "$texts"
emulator="$(dirname "$program")/muster-cloud-metadata"
[ ! -e "$emulator" ] || "$objcopy" --strip-all "$emulator" "$work/tree/usr/bin/${emulator##*/}"
find "$work/tree" "$work/symbols" -exec touch -h -d "@$SOURCE_DATE_EPOCH" {} +

# 3. The package for Debian and Ubuntu.
maintainer=${MUSTER_PACKAGER:-Muster <packages@muster.invalid>}
control() { # control TREE NAME DEPENDS SECTION SUMMARY
    mkdir -p "$1/DEBIAN"
    cat >"$1/DEBIAN/control" <<TXT
Package: $2
Version: $version
Architecture: $arch
Maintainer: $maintainer
Installed-Size: $(du -sk --exclude=DEBIAN "$1" | cut -f1)
Depends: $3
Section: $4
Priority: optional
Description: $5
TXT
}
cp -a "$work/tree" "$work/deb"
cp -a "$work/symbols" "$work/deb-dbgsym"
requirements=$(packaging/requirements.py "$program")
control "$work/deb" muster "$requirements" admin "distributed worker cluster with GPU-aware scheduling
 Muster runs jobs, arrays and DAGs on a cluster of machines, with GPUs, retries, leases and stored results.
 This package contains the command for users, the members of the cluster and the workers."
# A recommended openssh-server would start to listen on the machines of clients too.
echo "Suggests: openssh-server" >>"$work/deb/DEBIAN/control"
echo "Recommends: ca-certificates, libnss-wrapper" >>"$work/deb/DEBIAN/control"
control "$work/deb-dbgsym" muster-dbgsym "muster (= $version)" debug "debug symbols of muster
 Symbols and line numbers for backtraces and profilers."
install -m 0755 packaging/scripts/before-install.sh "$work/deb/DEBIAN/preinst"
install -m 0755 packaging/scripts/after-install.sh "$work/deb/DEBIAN/postinst"
install -m 0755 packaging/scripts/before-remove.sh "$work/deb/DEBIAN/prerm"
install -m 0755 packaging/scripts/after-remove.sh "$work/deb/DEBIAN/postrm"
(cd "$work/deb" && find usr -type f -print0 | sort -z | xargs -0 md5sum >DEBIAN/md5sums)
built=()
for name in muster muster-dbgsym; do
    tree="$work/deb${name#muster}"
    find "$tree" -exec touch -h -d "@$SOURCE_DATE_EPOCH" {} +
    dpkg-deb "${deb[@]}" --root-owner-group --build "$tree" "$work/${name}_${version}_$arch.deb" >/dev/null
    built+=("$work/${name}_${version}_$arch.deb")
done

# 4. The package for the RHEL family.
rpmbuild -bb --quiet --target "$machine" packaging/rpm.spec \
    --define "_topdir $work/rpmbuild" --define "_rpmdir $work/rpm" --define "_binary_payload $rpm" \
    --define "muster_version $version" --define "tree $work/tree" --define "symbols $work/symbols" \
    --define "scripts $PWD/packaging/scripts" >"$work/rpm.log" 2>&1 || { cat "$work/rpm.log" >&2; exit 1; }
built+=("$work"/rpm/"$machine"/*.rpm)

# 5. The bill of materials, and the checksums.
sbom="$work/muster_${version}_$arch.cdx.json"
packaging/sbom.py "$machine-unknown-linux-gnu" "$version" >"$sbom"
built+=("$sbom")
mv -f "${built[@]}" "$out"
(cd "$out" && sha256sum "${built[@]##*/}" >"muster_${version}_$arch.sha256")
printf '%s\n' "${built[@]/#*\//$out/}" "$out/muster_${version}_$arch.sha256"
