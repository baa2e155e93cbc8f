#!/usr/bin/env bash
# Runs muster-chaos with these arguments.
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/env.sh

scripts/chaos-tools.sh
use_program
PATH="$PATH:/usr/sbin:/sbin" exec cargo run --quiet --bin muster-chaos -- "$@"
