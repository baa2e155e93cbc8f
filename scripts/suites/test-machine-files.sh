#!/usr/bin/env bash
# Replays machine files, and runs one list of checks on each: discovery, a task in a sandbox, the check after
# it, `doctor --gpus`, a burn-in, and a recording of the replay. Only root can check the device files.
#
#   scripts/suites/test-machine-files.sh               all machines; `make test-machine-files`
#   scripts/suites/test-machine-files.sh NAME…         some; `make test-system` runs two
#   scripts/suites/test-machine-files.sh --print NAME  the file of one, for `muster dev --machine`
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/env.sh

use_program
PYTHONDONTWRITEBYTECODE=1 PYTHONPATH="$PWD/tests/real" exec python3 tests/machine-files/run.py "$@"
