#!/usr/bin/env bash
# `make test-tune`: the sampler with Optuna, and examples/tune with an MLflow server on loopback.
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/env.sh

MUSTER_TUNE=$(scripts/python-env.sh tune)
use_program
PYTHONPATH=python "$MUSTER_TUNE/python3" -B -m unittest discover tests/mlflow
MUSTER_TUNE=$MUSTER_TUNE cargo test --test cluster automation::mlflow
