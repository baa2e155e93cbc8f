# shellcheck shell=bash
# The build environment. Source this file, do not run it:  . scripts/env.sh
#
# Build results are in one cache outside the checkout, so that all clones, `make demo`, `make test`
# and `.ci/run` compile RocksDB (343 C++ files) only once:
#
#   $MUSTER_CACHE (default ~/.cache/muster)
#     target/   cargo's target directory, shared by all checkouts
#     ccache/   compiled C++ objects, which `cargo clean` does not remove
#     rocksdb/  RocksDB as a static library, by crate version, compiler and flags (scripts/rocksdb.py)
#     venv/     numpy, scikit-learn and matplotlib for examples/digits
#     venv-moto/     the AWS emulator for tests of the store and the drivers
#     venv-api/      tools that test the REST API against its OpenAPI document
#     venv-clients/  the generator of the Python client
#     venv-generator/, venv-airflow/, clients-conda/  tools of `make test-clients`
#     venv-prefect/  Prefect, for `make bench-pipelines`
#     node-oidc/     an identity provider for tests of logins
#     node-typescript/  the packages of the guide to a client in TypeScript
#     prometheus/    promtool, which checks metrics
#     venv-package-*/, zig/, cargo-zigbuild/, target-package/  the program of `make package`
#     profile/, llvm-*-conda/  counters and tools of `make profile`
#     deny-conda/    cargo-deny, which checks dependencies
#     venv-torch/    torch and transformers for the examples that need them, if installed
#
# This file installs and prints nothing. Besides the variables, it sets the modification times of the
# sources if another checkout was built last (scripts/source_times.py).

export MUSTER_CACHE="${MUSTER_CACHE:-$HOME/.cache/muster}"
export CARGO_TARGET_DIR="$MUSTER_CACHE/target"

# Cargo builds RocksDB again if CC changes, so CC must be the same in every call. Every make target
# first runs setup.sh, which installs ccache.
if command -v ccache >/dev/null 2>&1; then
    export CCACHE_DIR="$MUSTER_CACHE/ccache"
    export CC="ccache gcc" CXX="ccache g++"
fi

# A newly installed rustup is not on the PATH of this shell yet.
if ! command -v cargo >/dev/null 2>&1 && [ -x "${CARGO_HOME:-$HOME/.cargo}/bin/cargo" ]; then
    export PATH="${CARGO_HOME:-$HOME/.cargo}/bin:$PATH"
fi

# Cargo does not detect a changed library, so the name of its directory depends on everything that
# changes it. A library that the user has chosen is kept.
if [ -z "${ROCKSDB_LIB_DIR:-}" ]; then
    MUSTER_ROCKSDB="$MUSTER_CACHE/rocksdb/$(
        sed -n '/^name = "librocksdb-sys"/{n;s/^version = "\(.*\)"/\1/p;}' Cargo.lock
    )-gcc$(g++ -dumpfullversion 2>/dev/null)-$(
        { uname -m; echo "${CFLAGS:-} ${CXXFLAGS:-} ${RUSTFLAGS:-}"; sed -n '/^\[profile.release\]/,/^$/p' Cargo.toml; cat scripts/rocksdb.py; } | cksum | cut -d' ' -f1
    )"
    export MUSTER_ROCKSDB
    if [ -e "$MUSTER_ROCKSDB/librocksdb.a" ]; then
        export ROCKSDB_LIB_DIR="$MUSTER_ROCKSDB" ROCKSDB_STATIC=1
    fi
fi

if command -v python3 >/dev/null 2>&1 && [ -d "$CARGO_TARGET_DIR" ]; then
    python3 scripts/source_times.py "$CARGO_TARGET_DIR"
fi
