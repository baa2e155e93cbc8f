#!/usr/bin/env bash
# Calls MUSTER_LINKER for rustc.sh. Rust asks for the runtime of the profiler with `-u NAME`, and Zig only
# knows the form for the linker.
set -euo pipefail

arguments=()
while [ $# -gt 0 ]; do
    if [ "$1" = -u ]; then
        arguments+=("-Wl,-u,$2")
        shift
    else
        arguments+=("$1")
    fi
    shift
done
exec "$MUSTER_LINKER" "${arguments[@]}"
