#!/usr/bin/env bash
# Records which code muster runs most, for `make package PROFILE=FILE`. Called by `make profile`.
#
#   packaging/profile.sh [FILE]      [default: target/muster.profdata]
#
# It compiles a program that counts its branches, and runs benchmarks with it. The profile fits only this
# architecture, this version of Rust and this Cargo.lock. Functions that change later are compiled without it.
# Half of the code never runs in the benchmarks, but marking it for minimum size saves only 1 MB.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/env.sh

profile=${1:-target/muster.profdata}
# The compiler takes code that none of these runs for rare.
BENCHMARKS=(
    "dispatch --tasks 4000 --runs 1 --members 3"
    "dispatch --tasks 2000 --runs 1 --tls"
    "latency --count 100"
    "latency --count 50 --tls"
    "raft --seconds 1"
    "dag --layers 20 --fan 1000 --runs 1"
    "submit"
    "queue --waiting 5000 --submissions 500"
    "plan --workers 2000 --tasks 20000"
    "estimate --workers 2000 --tasks 20000"
    "gangs --runs 2"
    "herd --workers 500 --failovers 1 --small 0 --samples 0"
    "evict --count 3 --commits 20"
    "store --size 128MiB --small-files 1000 --runs 1"
    "dashboard --pages 20 --tasks 5000 --seconds 2"
)

# The files of counters have the format of the compiler's LLVM.
llvm=$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
tools="$MUSTER_CACHE/llvm-$llvm-conda"
profdata=$(PATH="$(rustc --print target-libdir)/../bin:$tools/bin" command -v llvm-profdata \
    || command -v "llvm-profdata-$llvm" || true)
if [ -z "$profdata" ] && command -v micromamba >/dev/null; then
    echo "profile: installing the tools of LLVM $llvm from conda-forge into $tools (once)" >&2
    micromamba create --yes --quiet --prefix "$tools" --channel conda-forge "llvm-tools=$llvm" >&2
    profdata=$tools/bin/llvm-profdata
fi
if [ -z "$profdata" ]; then
    echo "error: llvm-profdata of LLVM $llvm is missing" >&2
    echo "hint: rustup component add llvm-tools" >&2
    exit 1
fi

case "$(uname -m)" in aarch64) arch=arm64 ;; *) arch=amd64 ;; esac
counters=$MUSTER_CACHE/profile
exec 8>"$counters.lock"
flock 8
work=$(mktemp -d)
trap 'rm -rf "$work" "$counters"' EXIT
program=$(packaging/binary.sh "$arch" --record "$counters" 8>&-)
cp "$program" "$work/muster"

# Each benchmark gets the same weight. Otherwise the loops of one would make the start of a command look rare.
inputs=()
for number in "${!BENCHMARKS[@]}"; do
    echo "profile: muster bench ${BENCHMARKS[number]}" >&2
    rm -rf "$counters"
    # shellcheck disable=SC2086  # the options must be split into words
    "$work/muster" bench ${BENCHMARKS[number]} --dir "$work" >"$work/log" 2>&1 8>&- \
        || { cat "$work/log" >&2; exit 1; }
    "$profdata" merge --output "$work/$number.profdata" "$counters"/*.profraw
    total=$("$profdata" show "$work/$number.profdata" | sed -n 's/^Total count: //p')
    inputs+=("--weighted-input=$((10 ** 12 / total + 1)),$work/$number.profdata")
done
mkdir -p "$(dirname "$profile")"
"$profdata" merge --output "$profile" "${inputs[@]}"
echo "$profile"
