#!/usr/bin/env bash
# Runs a linter, and installs it first if it is missing. Fails if that is not possible.
#
#   scripts/linter.sh shellcheck|actionlint|cargo-deny|cargo-mutants|typos|ruff|mypy|kubernetes-validate ARGUMENT…
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/env.sh

# Debian has no package of actionlint, so this is the program of its authors.
download_actionlint() {
    local arch sum
    case "$(uname -sm)" in
    'Linux x86_64') arch=amd64 sum=8aca8db96f1b94770f1b0d72b6dddcb1ebb8123cb3712530b08cc387b349a3d8 ;;
    'Linux aarch64') arch=arm64 sum=325e971b6ba9bfa504672e29be93c24981eeb1c07576d730e9f7c8805afff0c6 ;;
    *) return 1 ;;
    esac
    local archive="$prefix/actionlint_${version}_linux_$arch.tar.gz"
    has_program curl || install_packages "the linter cannot run" curl ca-certificates || return
    mkdir -p "$prefix/bin" \
        && curl --proto '=https' -fsSL --retry 3 --output "$archive" \
            "https://github.com/rhysd/actionlint/releases/download/v$version/${archive##*/}" \
        && sha256sum --check --quiet <<<"$sum  $archive" \
        && tar --extract --file "$archive" --directory "$prefix/bin" actionlint
}

install_linter() {
    local conda
    rm -rf "$prefix"
    if conda=$(command -v micromamba || command -v mamba || command -v conda); then
        "$conda" create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge \
            "$name${version:+==$version}" >/dev/null 2>&1 && return
        echo "linter: conda-forge did not provide $name; trying another source"
        rm -rf "$prefix"
    fi
    case "$name" in
    cargo-*) cargo install --quiet --locked --debug --root "$prefix" "$name${version:+@$version}" ;;
    actionlint) download_actionlint ;;
    *) install_packages "the linter cannot run" "$name" ;;
    esac
}

name=$1
case "$name" in
actionlint) version=1.7.12 ;;
# Another version has other mutants, so a seed would select another sample.
cargo-mutants) version=27.1.0 ;;
*) version='' ;;
esac
case "$name" in
ruff | mypy | typos) PATH="$(scripts/python-env.sh lint):$PATH" ;;
kubernetes-validate) PATH="$(scripts/python-env.sh k8s):$PATH" ;;
*)
    prefix="$MUSTER_CACHE/$name${version:+-$version}"
    if [ -n "$version" ]; then
        PATH="$prefix/bin:$PATH" wanted="$prefix/bin/$name"
    else
        PATH+=":$prefix/bin" wanted=$name
    fi
    if ! command -v "$wanted" >/dev/null; then
        echo "linter: installing $name${version:+ $version}" >&2
        install_linter >&2 || true
    fi
    ;;
esac
if ! command -v "$name" >/dev/null; then
    echo "error: the linter $name is missing and could not be installed" >&2
    echo "hint: install $name with your package manager" >&2
    exit 1
fi
# Without shellcheck, actionlint silently leaves out the commands of a workflow.
if [ "$name" = actionlint ]; then
    scripts/linter.sh shellcheck --version >/dev/null
    PATH+=":$MUSTER_CACHE/shellcheck/bin"
fi
exec "$@"
