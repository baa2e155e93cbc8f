#!/usr/bin/env bash
# Runs the benchmarks on this machine, one after the other, each together with its baseline.
# docs/src/contributing/benchmarks.md explains the results. Arguments select benchmarks: scripts/bench.sh
# dispatch raft
# MUSTER_TRACES names the directory with published traces. Without it, their benchmarks are skipped.
set -euo pipefail
cd "$(dirname "$0")/.."
muster="$PWD/target/release/muster"

[ "$#" -gt 0 ] || set -- apply plan submit queue latency attach dashboard explain dispatch dag raft readopt rolling recover failover planned herd store share backlog gavel shockwave moves faults
printf 'machine: %s, %s cores, Linux %s\n' "$(sed -n 's/^model name[^:]*: //p' /proc/cpuinfo | head -n 1)" "$(nproc)" "$(uname -r)"
printf 'commit: %s, load before: %s\n' "$(git describe --always --dirty 2>/dev/null || echo unknown)" "$(cut -d' ' -f1-3 /proc/loadavg)"
for name in "$@"; do
    printf '\n== muster bench %s\n' "$name"
    case "$name" in
        # Runs a million indices on a simulated worker, and then reports memory use and written bytes.
        submit) "$muster" bench submit --running ;;
        # A p99 needs 200 samples. This takes about 15 minutes, half of them for etcd.
        failover) "$muster" bench failover --count 200 ;;
        planned) "$muster" bench failover --planned --count 200 ;;
        gavel | shockwave | moves | faults)
            if [ -z "${MUSTER_TRACES:-}" ]; then
                echo "skipped: set MUSTER_TRACES to the directory with the published traces"
            elif [ "$name" = gavel ]; then
                for rate in 5.2 5.6; do "$muster" bench gavel --traces "$MUSTER_TRACES" --rate "$rate"; done
            else
                "$muster" bench "$name" --traces "$MUSTER_TRACES"
            fi
            ;;
        *) "$muster" bench "$name" ;;
    esac
done
