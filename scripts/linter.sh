#!/usr/bin/env bash
# Runs a linter, and installs it first if it is missing. Fails if that is not possible.
#
#   scripts/linter.sh shellcheck|cargo-deny|typos|ruff|mypy|kubernetes-validate ARGUMENT…
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/env.sh

name=$1
case "$name" in
ruff | mypy | typos) PATH="$(scripts/python-env.sh lint):$PATH" ;;
kubernetes-validate) PATH="$(scripts/python-env.sh k8s):$PATH" ;;
*)
    prefix="$MUSTER_CACHE/$name"
    PATH+=":$prefix/bin"
    if ! command -v "$name" >/dev/null; then
        echo "linter: installing $name" >&2
        rm -rf "$prefix"
        if command -v micromamba >/dev/null; then
            micromamba create --yes --quiet --prefix "$prefix" --channel conda-forge "$name"
        elif [ "$name" = cargo-deny ]; then
            cargo install --quiet --locked --debug --root "$prefix" cargo-deny
        else
            install_packages "the linter cannot run" "$name"
        fi >&2 || true
    fi
    ;;
esac
if ! command -v "$name" >/dev/null; then
    echo "error: the linter $name is missing and could not be installed" >&2
    echo "hint: install $name with your package manager" >&2
    exit 1
fi
exec "$@"
