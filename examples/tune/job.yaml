# Tunes a neural network for handwritten digits with Optuna, and publishes the best one. If the members have
# `mlflow.url`, each trial is a run of the experiment `tune-digits`.
#
#   pip install ./python -r examples/tune/requirements.txt      (for the `python3` of the workers)
#   muster submit examples/tune/job.yaml --wait
name: tune-digits
workdir: .
env: {OMP_NUM_THREADS: "1", OPENBLAS_NUM_THREADS: "1"}
tasks:
  tune:
    search:
      metric: val_loss
      goal: min
      trials: 16
      max_running: 2
      sampler: optuna
      params: {rate: {log: [1e-5, 1e-1]}, decay: {range: [0, 0.5]}, units: [32, 64, 128]}
      stop_early: true
    run: [python3, train.py, "{{ matrix.rate }}", "{{ matrix.decay }}", "{{ matrix.units }}"]
    resources: {cpus: 1, memory: 1GiB}
    checkpoint: {keep: 2}
    outputs: {model: {path: model.pickle}}

  publish:
    needs: [tune]
    inputs: {model: tune.best.model}
    run: echo "$MUSTER_BEST_MODEL" && cp "$MUSTER_INPUT_MODEL" "$MUSTER_OUTPUT_DIR/model.pickle"
    outputs: {model: {path: model.pickle, publish: models/tuned-digits}}
    env: {MLFLOW_RUN_ID: ""}    # needs no run
