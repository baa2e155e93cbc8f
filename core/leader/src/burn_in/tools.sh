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

# Whether NVLink joins each GPU to each other one. Pairs with bridges still use PCIe between them.
only_nvlink() {
    timeout -k 5 15 nvidia-smi topo -m 2>/dev/null | awk '
        /^GPU[0-9]/ { gpus++; for (i = 2; i <= NF; i++) if ($i ~ /^NV[0-9]/) links++ }
        END { exit !(gpus > 1 && links >= gpus * (gpus - 1)) }'
}

# DIRECTORY_OF_A_PORT: prints the index of the GID for RoCE, if there is one. Some builds of perftest ignore
# the version of RoCE when they choose, so two machines can disagree.
gid() {
    grep -qs Ethernet "$1/link_layer" || return
    index=${NCCL_IB_GID_INDEX:-$(sed -n 's/^NCCL_IB_GID_INDEX=//p' /etc/nccl.conf 2>/dev/null)}
    case $index in '' | *[!0-9]*) ;; *) echo "$index"; return ;; esac
    # IPv4 comes first, and addresses that no router forwards come last.
    grep -ls 'RoCE v2' "$1"/gid_attrs/types/* | while read -r type; do
        case $(cat "$1/gids/${type##*/}") in
            0000:0000:0000:0000:0000:ffff:a9fe:*) echo "3 ${type##*/}" ;;
            0000:0000:0000:0000:0000:ffff:*) echo "1 ${type##*/}" ;;
            fe80:*) echo "4 ${type##*/}" ;;
            *[1-9a-f]*) echo "2 ${type##*/}" ;;
        esac
    done | sort -k1,1n -k2,2n | sed -n '1s/.* //p'
}

# All time limits together must stay below the 30 minutes of the task.
alone() {
    echo "## gpus $1"
    # The GPUs of NVIDIA come first.
    if [ "$1" != 0 ] && [ "${MUSTER_GPU_UUIDS%%-*}" != AMD ] && has dcgmi; then
        echo '## run dcgmi diag'
        limited 1200 env -u CUDA_VISIBLE_DEVICES dcgmi diag -r 2
    fi
    if [ "$1" != 0 ] && has all_reduce_perf; then
        echo '## run all_reduce_perf'
        out=$(limited 300 all_reduce_perf -b 1G -e 1G -g "$1")
        printf '%s\n' "$out"
        # With ACS or the IOMMU on, transfers between healthy GPUs can hang on PCIe.
        if [ "${out##*## exit }" = 124 ] && [ "$1" != 1 ] && ! only_nvlink; then
            echo '## again without P2P'
            limited 200 env NCCL_P2P_DISABLE=1 all_reduce_perf -b 1G -e 1G -g "$1"
        fi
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
        index=$(gid "/sys/class/infiniband/${port%:*}/ports/${port##*:}")
        [ -z "$index" ] || set -- "$@" -x "$index"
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
