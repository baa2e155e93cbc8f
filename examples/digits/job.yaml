# A DAG on real data: the 1,797 handwritten digits that come with scikit-learn.
#
#   prepare ──► train (3 seeds × 4 learning rates: 12 tasks) ──► evaluate ──► report
#
# The first `python3` on the worker's PATH needs numpy, scikit-learn and matplotlib:
#   pip install -r examples/digits/requirements.txt        (`make demo` uses a virtual environment)
#
#   muster submit examples/digits/job.yaml --wait
#   muster submit examples/digits/job.yaml --param epochs=60 --param report_path=$PWD/report.html --wait
name: digits
labels: {example: digits}
params:
  epochs: 160
  seeds: [1, 2, 3]
  rates: [0.003, 0.01, 0.03, 0.1]
  report_path: ""           # also copy the page to this absolute path on the machine of `report`
env:
  OMP_NUM_THREADS: "1"      # one thread for one CPU; by default BLAS uses all cores and slows other tasks
  OPENBLAS_NUM_THREADS: "1"
workdir: .                  # uploads these scripts with the job
tasks:
  prepare:
    run: python3 prepare.py
    resources: {cpus: 1, memory: 512MiB}
    outputs:
      data: {path: data.npz}
      timing: {path: timing.json}

  train:
    needs: [prepare]
    inputs: {data: prepare.data}
    array: {matrix: {seed: "{{ params.seeds }}", lr: "{{ params.rates }}"}, max_running: 4}
    # A list runs the program without a shell, so that it receives the signal directly.
    run: [python3, train.py, --seed, "{{ matrix.seed }}", --lr, "{{ matrix.lr }}", --epochs, "{{ params.epochs }}"]
    resources: {cpus: 1, memory: 512MiB}
    retry: {attempts: 3}
    # SIGUSR1 asks train.py to save, every minute and before an eviction. The next attempt continues
    # from the saved state.
    checkpoint: {every: 1m, signal: SIGUSR1, grace: 20s, keep: 2}
    outputs:
      model: {path: model.npz}
      metrics: {path: metrics.json}

  evaluate:
    needs: [train]
    # An input from an array is a directory with one subdirectory for each index:
    #   $MUSTER_INPUT_MODELS/0/model.npz  $MUSTER_INPUT_MODELS/1/model.npz  …
    inputs: {data: prepare.data, models: train.model, metrics: train.metrics}
    run: python3 evaluate.py
    resources: {cpus: 1, memory: 512MiB}
    outputs:
      results: {path: results.json}

  report:
    needs: [prepare, evaluate]
    inputs: {results: evaluate.results, timing: prepare.timing}
    run: [python3, report.py, --copy-to, "{{ params.report_path }}"]
    resources: {cpus: 1, memory: 512MiB}
    outputs:
      page: {path: report.html}
