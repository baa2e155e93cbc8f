# A training framework without changes: Muster commits the checkpoints that it writes, and it resumes
# from the newest one.
#
#   muster submit examples/hf-trainer/job.yaml --wait
#
# The first `python3` on the worker's PATH needs torch and transformers:
#   pip install -r examples/hf-trainer/requirements.txt
name: hf-trainer
strict: true
params: {steps: 1000, save_steps: 100}
workdir: .
env: {HF_HUB_OFFLINE: "1", OMP_NUM_THREADS: "1"}
tasks:
  train:
    run: [python3, train.py, --steps, "{{ params.steps }}", --save-steps, "{{ params.save_steps }}"]
    resources: {cpus: 1, memory: 2GiB}      # add `gpus: 1` to use a GPU
    spot: allow
    # `checkpoint-500` is committed as step 500 when it has `trainer_state.json`, which Trainer writes
    # last, and has not changed for the time in `settle`.
    # Trainer has no signal handler, so SIGTERM ends it.
    checkpoint: {watch: "checkpoint-*", settle: 1s, grace: 5s, keep: 2}
