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

# Runs apt-get, and prints its output only if it fails. Updating the package lists takes time and needs the
# network, so that happens only after a failure. At run level 1, a package does not start its daemon.
apt_get() { # apt_get ARGUMENT…
    local output
    local apt=(${as_root[@]+"${as_root[@]}"} env DEBIAN_FRONTEND=noninteractive RUNLEVEL=1
        apt-get -qq -o Dpkg::Use-Pty=0 -o DPkg::Lock::Timeout=300)
    "${apt[@]}" "$@" >/dev/null 2>&1 && return
    "${apt[@]}" update >/dev/null 2>&1 || true
    output=$("${apt[@]}" "$@" 2>&1) && return
    tail -n 15 <<<"$output" >&2
    return 1
}

# Installs Debian's packages, or prints why not and fails. It needs root, or sudo's command in the array `as_root`.
# With --services, it refuses on a machine with systemd, which would start the services of the packages.
#
# The message names the effect, so it is a skip for scripts/steps.sh. tests/allowed-skips.txt has the refusals.
install_packages() { # install_packages [--services] EFFECT PACKAGE…
    local has_services='' obstacle
    [ "$1" != --services ] || { has_services=1 && shift; }
    local effect=$1
    shift
    [ "$#" -gt 0 ] || return 0
    if ! command -v apt-get >/dev/null 2>&1; then
        obstacle="there is no apt-get"
    elif [ "$(id -u)" -ne 0 ] && [ -z "${as_root[*]:-}" ]; then
        obstacle="apt-get needs root"
    elif [ -n "$has_services" ] && [ -d /run/systemd/system ]; then
        obstacle="systemd would start services (run apt-get install $* to accept that)"
    else
        echo "installing $* (apt)" >&2
        apt_get install --yes --no-install-recommends "$@" && return
        obstacle="apt-get has failed"
    fi
    echo "missing $*, and not installed: $obstacle; $effect" >&2
    return 1
}

# Whether a program is installed. The PATH of a user who is not root lacks the directories of daemons.
has_program() {
    PATH="$PATH:/usr/sbin:/sbin" command -v "$1" >/dev/null 2>&1
}
