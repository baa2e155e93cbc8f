# PyTorch on two workers, which are evicted and resumed together:
#   muster submit examples/torch-ddp/job.yaml --wait
#
# With two workers on one machine:  muster dev --workers 2
name: torch-ddp
params: {steps: 2000}
workdir: .
env: {OMP_NUM_THREADS: "1"}
tasks:
  train:
    workers: 2                  # two ranks, each with these resources; `gpus: 1` gives each a GPU and uses NCCL
    run: [python3, train.py, --steps, "{{ params.steps }}"]
    packages: requirements.txt
    resources: {cpus: 1, memory: 2GiB}
    spot: allow
    checkpoint: {every: 10m, signal: SIGUSR1, grace: 20s, keep: 2}
