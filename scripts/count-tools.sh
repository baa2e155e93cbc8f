#!/usr/bin/env bash
# Installs missing tools for bench/counts.py. They are optional: without root, apt or a network the
# script prints this and exits with 0, and bench/counts.py lists the counts that it skips. It prints
# nothing if all tools are installed.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/env.sh

packages=()
has_program strace || packages+=(strace)
has_program valgrind || packages+=(valgrind)
install_packages "counts that need them are skipped" "${packages[@]}" || true
