#!/usr/bin/env bash
# Runs the compiler without `-C incremental=DIR`; scripts/env.sh makes it Cargo's RUSTC_WRAPPER.
#
# CARGO_INCREMENTAL=0 has the same effect, but Cargo would then name the results differently, and the first
# incremental build would compile all crates of Muster again. Cargo does not notice this wrapper.
arguments=()
for argument in "$@"; do
    if [[ $argument == incremental=* && ${arguments[-1]} == -C ]]; then
        unset 'arguments[-1]'
    else
        arguments+=("$argument")
    fi
done
exec "${arguments[@]}"
