#!/usr/bin/env bash
# Runs the GPU tests with the NVML library of this machine. Without a GPU it prints the reason and
# exits with 0.
set -euo pipefail
cd "$(dirname "$0")/../.."

skip() {
    printf 'test-gpu: skipped: %s\n' "$1" >&2
    exit 0
}

library=${MUSTER_TEST_NVML:-libnvidia-ml.so.1}
ls /dev/nvidia[0-9]* >/dev/null 2>&1 || skip "this machine has no /dev/nvidia0; 'make test' runs the same tests with an emulated library"
case $library in
    */*) [ -e "$library" ] || skip "$library does not exist" ;;
    *) ldconfig -p | grep -q "$library" || skip "the loader does not find $library" ;;
esac

. scripts/env.sh
command -v nvidia-smi >/dev/null 2>&1 && nvidia-smi --query-gpu=index,name,uuid,driver_version,mig.mode.current --format=csv >&2

# 1. The worker's calls, with this library.
MUSTER_TEST_NVML=$library cargo test --quiet --test gpu

# 2. A worker with real GPUs: a task sees only its assigned GPU, and a task without GPUs sees none.
use_program
muster=$MUSTER_BIN
dir=$(mktemp -d)
export MUSTER_CONFIG_DIR=$dir/config
"$muster" dev --data-dir "$dir/m" --listen 127.0.0.1:7979 >"$dir/log" 2>&1 &
dev=$!
trap 'kill "$dev" 2>/dev/null; wait "$dev" 2>/dev/null; rm -rf "$dir"' EXIT
for _ in $(seq 300); do
    "$muster" workers >/dev/null 2>&1 && break
    kill -0 "$dev" 2>/dev/null || { cat "$dir/log" >&2; exit 1; }
    sleep 0.1
done
# shellcheck disable=SC2016  # the task expands the variables
"$muster" run --gpus 1 -- sh -c 'test "$MUSTER_GPU_COUNT" = 1 && nvidia-smi -L | grep -q "$MUSTER_GPU_UUIDS"'
"$muster" run -- sh -c '! nvidia-smi -L'

# 3. Two torch processes, if torch is installed.
if python3 -c 'import torch; assert torch.cuda.is_available()' 2>/dev/null; then
    gpus=$(nvidia-smi -L | wc -l)
    "$muster" run --gpus "$((gpus < 2 ? 1 : 2))" --env "PATH=$PATH" -- \
        python3 -m torch.distributed.run --standalone --nproc_per_node 2 "$PWD/examples/torch-two/all_reduce.py"
else
    printf 'test-gpu: python3 has no torch with CUDA; the two-process example was skipped\n' >&2
fi
printf 'test-gpu: passed\n' >&2
