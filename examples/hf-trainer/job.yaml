# A training framework without changes: the next attempt finds its folder `out` as it was after the last
# complete save.
#
#   muster submit examples/hf-trainer/job.yaml --wait
name: hf-trainer
params: {steps: 1000, save_steps: 100}
workdir: .
env: {HF_HUB_OFFLINE: "1", OMP_NUM_THREADS: "1"}
tasks:
  train:
    run: [python3, train.py, --steps, "{{ params.steps }}", --save-steps, "{{ params.save_steps }}"]
    packages: requirements.txt
    resources: {cpus: 1, memory: 2GiB}      # add `gpus: 1` to use a GPU
    spot: allow
    checkpoint: {dir: out}
