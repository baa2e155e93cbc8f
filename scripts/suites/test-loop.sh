#!/usr/bin/env bash
# `make test-loop`: examples/loop with a NATS server on loopback, Feast and Evidently.
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/env.sh

use_program
broker=$(scripts/nats-server.sh)
tools=$(scripts/python-env.sh loop)
PATH="$broker:$PATH" "$tools/python3" -B -m unittest discover tests/loop
