#!/bin/sh
# The task of a burn-in: `alone GPUS`, or `pair PORTS_OF_RANK_0 PORTS_OF_RANK_1`. The leader judges its
# output. It always succeeds, because a failed task would also count against a healthy partner.

has() { command -v "$1" >/dev/null; }

# SECONDS COMMAND...
limited() {
    {
        end=$(($(date +%s) + $1))
        timeout -k 10 "$@" 2>&1
        code=$?
        # A tool that hangs in the driver ignores the first signal.
        [ $code = 137 ] && [ "$(date +%s)" -ge $end ] && code=124
        printf '\n## exit %s\n' $code
    } | tail -c 50000
}

alone() {
    echo "## gpus $1"
    # The GPUs of NVIDIA come first.
    if [ "$1" != 0 ] && [ "${MUSTER_GPU_UUIDS%%-*}" != AMD ] && has dcgmi; then
        echo '## run dcgmi diag'
        limited 1200 env -u CUDA_VISIBLE_DEVICES dcgmi diag -r 2
    fi
    if [ "$1" != 0 ] && has all_reduce_perf; then
        echo '## run all_reduce_perf'
        limited 300 all_reduce_perf -b 1G -e 1G -g "$1"
    fi
    if has ib_write_bw; then
        # The worker tells the leader which ports serve gangs.
        set -- /sys/class/infiniband/*/ports/*
        if [ -e "$1" ]; then echo '## ports'; else echo '## ports default'; fi
    fi
}

pair() {
    shift "$MUSTER_RANK"
    for port in $1; do
        set -- ib_write_bw -b -F -D 4 --report_gbits -p "$MASTER_PORT"
        [ "$port" = default ] || set -- "$@" -d "${port%:*}" -i "${port##*:}"
        [ "$MUSTER_RANK" = 0 ] || set -- "$@" "$MASTER_ADDR"
        # The client does not wait for its server.
        for _ in $(seq 60); do
            out=$(limited 60 "$@")
            case $out in *"Couldn't connect to"*) sleep 0.5 ;; *) break ;; esac
        done
        printf '## run ib_write_bw %s\n%s\n' "${port#default}" "$out"
        # After a failure, the two ranks may be at different ports.
        case $out in *'## exit 0') ;; *) break ;; esac
    done
}

case $1 in alone) alone "$2" ;; pair) pair "$2" "$3" ;; esac
echo '## done'
