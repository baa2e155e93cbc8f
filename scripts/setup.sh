#!/usr/bin/env bash
# Installs missing build dependencies and prints the reason for each. It prints nothing if all are
# installed, and can be repeated. It uses apt on Debian and Ubuntu; on other systems it lists the
# packages to install. None of them has a service. The peers of tests belong to `make test-system`.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/env.sh

info() { printf 'setup: %s\n' "$*" >&2; }
die() {
    printf 'error: %s\n' "$1" >&2
    [ -z "${2:-}" ] || printf 'hint: %s\n' "$2" >&2
    exit 1
}

# --- 1. Find missing packages ---
packages=()
need() { # need PACKAGE REASON
    packages+=("$1")
    info "missing $1: $2"
}

command -v gcc >/dev/null 2>&1 || need gcc "compiles the C parts of RocksDB's dependencies, and links"
command -v g++ >/dev/null 2>&1 || need g++ "compiles RocksDB (C++20), the store of the Raft log"
command -v make >/dev/null 2>&1 || need make "runs all builds and checks"
command -v python3 >/dev/null 2>&1 || need python3 "runs the demo's tasks"
if ! { command -v python3 >/dev/null 2>&1 && python3 -c 'import venv, ensurepip' >/dev/null 2>&1; }; then
    need python3-venv "creates the virtual environment of the demo's tasks"
fi
if ! command -v cargo >/dev/null 2>&1; then
    command -v curl >/dev/null 2>&1 || need curl "downloads rustup"
    [ -e /etc/ssl/certs/ca-certificates.crt ] || need ca-certificates "verifies HTTPS downloads"
fi

# --- 2. System packages ---
if [ "${#packages[@]}" -gt 0 ]; then
    command -v apt-get >/dev/null 2>&1 || die "missing packages, and no apt-get to install them: ${packages[*]}" \
        "install them with your package manager (these are Debian's names), then run the same command again"
    as_root=()
    if [ "$(id -u)" -ne 0 ]; then
        command -v sudo >/dev/null 2>&1 || die "missing packages, and neither root nor sudo to install them: ${packages[*]}" \
            "run as root: apt-get install ${packages[*]}"
        # Without a terminal no password can be entered, so sudo must not wait for one.
        if [ -t 0 ]; then as_root=(sudo); else as_root=(sudo -n); fi
    fi
    install_packages "Muster cannot be built" "${packages[@]}" || die "apt could not install: ${packages[*]}" \
        "if this machine is offline, install them manually (apt-get install ${packages[*]}), then run the same command again"
    info "installed"
fi

# --- 3. Rust ---
want=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
if ! command -v cargo >/dev/null 2>&1; then
    info "missing Rust $want: installing the stable toolchain with rustup into ${CARGO_HOME:-$HOME/.cargo}"
    curl --proto '=https' --tlsv1.2 -fsS --retry 3 https://sh.rustup.rs \
        | sh -s -- -y -q --no-modify-path --profile minimal -c rustfmt -c clippy >&2 \
        || die "rustup could not be installed" "install Rust $want or newer (https://rustup.rs), then run the same command again"
    . scripts/env.sh
fi
have=$(cargo --version | awk '{print $2}')
if [ "$(printf '%s\n%s\n' "$want" "${have%%-*}" | sort -V | head -n 1)" != "$want" ]; then
    die "Rust $have is installed; this repository needs $want or newer" "rustup update stable"
fi

mkdir -p "$MUSTER_CACHE"
