# Trains models of handwritten digits and serves them. README.md says how to run it.
#
#   train ──► first ──► better (canary: promoted) ──► broken (canary: rolled back) ──► check
#
# The job ends as failed, because the deployment `broken` has to fail. The service goes on.
name: digits
workdir: .
params:
  gateway: http://127.0.0.1:8080      # as the workers reach it
defaults:
  packages: requirements.txt
  resources: {cpus: 0.25, memory: 512MiB}
tasks:
  train:
    run: python3 train.py
    outputs:
      first: {path: first.pickle}
      better: {path: better.pickle}
      broken: {path: broken.pickle}
      rows: {path: rows.jsonl}

  first:
    inputs: {model: train.first}
    run: &server uvicorn app:app --host $MUSTER_HOST --port $MUSTER_PORT --no-access-log
    service: &service
      health: {path: /health, every: 500ms}
      idempotent: true                # a gateway may repeat a POST on another replica

  better:
    needs: [first]
    inputs: {model: train.better}
    run: *server
    service: *service
    deploy:
      # A real canary takes minutes, and also compares times: `p95 > 1.2 * baseline.p95`.
      canary: {weight: 20, for: 3s, stop_if: error_rate > 0.01}

  broken:
    needs: [better]
    inputs: {model: train.broken}
    run: *server
    service: *service
    deploy:
      canary: {weight: 20, for: 10m, stop_if: error_rate > 0.01}

  # Stands for the users of the service. A canary without requests gets no verdict.
  traffic:
    needs: [first]
    inputs: {rows: train.rows}
    run: python3 client.py traffic {{ params.gateway }}
    timeout: 15m

  check:
    needs: [better, {task: broken, when: failed}]
    inputs: {rows: train.rows}
    run: python3 client.py check {{ params.gateway }}
