# shellcheck shell=bash
# What the scripts of this folder share. Cargo needs none of it.
#
# All checkouts use one cache for what is not Rust: RocksDB, the programs of releases, virtual environments,
# packages of Node.js, and tools from conda-forge. Each part is created again if it is deleted.
export MUSTER_CACHE="${MUSTER_CACHE:-$HOME/.cache/muster}"

# A newly installed rustup is not on the PATH of this shell yet.
if ! command -v cargo >/dev/null 2>&1 && [ -x "${CARGO_HOME:-$HOME/.cargo}/bin/cargo" ]; then
    export PATH="${CARGO_HOME:-$HOME/.cargo}/bin:$PATH"
fi

# Incremental state makes a build from nothing slower, and takes 3 GB, so a checkout has none until a Rust file is
# edited or plain cargo has built in it. From then on it keeps using that state. MUSTER_INCREMENTAL=0 or 1 decides
# otherwise. Neither choice makes Cargo compile a crate again.
wants_incremental_state() {
    case "${MUSTER_INCREMENTAL:-}" in
    0) return 1 ;;
    1) return 0 ;;
    esac
    [ -n "$(ls -A "${CARGO_TARGET_DIR:-target}/debug/incremental" 2>/dev/null)" ] \
        || [ -n "$(git --no-optional-locks status --porcelain -- '*.rs' 2>/dev/null)" ]
}
# A caller's own choice of Cargo's variables stays.
if [ -z "${CARGO_INCREMENTAL:-}${RUSTC_WRAPPER:-}" ] && ! wants_incremental_state; then
    export RUSTC_WRAPPER="$PWD/scripts/rustc-without-state.sh"
fi

# Sets MUSTER_BIN to a new build of this checkout, unless the caller has chosen a program.
use_program() {
    [ -n "${MUSTER_BIN:-}" ] || MUSTER_BIN=$(scripts/build.sh debug) || exit
    export MUSTER_BIN
}
