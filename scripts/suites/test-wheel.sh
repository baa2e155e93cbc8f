#!/usr/bin/env bash
# Installs the wheel outside the checkout.
#
#   scripts/suites/test-wheel.sh         runs the quick start of the README with pip and with uv; `make test-wheel`
#   scripts/suites/test-wheel.sh short   only what needs no network; part of `make test-system`
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/env.sh

use_program
PYTHONPATH="$PWD/tests/wheel:$PWD/tests/real" python3 -B -m unittest --verbose ${1:+-k offline} test_wheel
