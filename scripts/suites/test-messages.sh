#!/usr/bin/env bash
# Tests examples/messages with a real NATS server.
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/env.sh

use_program
if ! broker=$(scripts/nats-server.sh); then
    echo "skipped: the relay of messages needs nats-server (apt-get install nats-server)"
    exit 0
fi
python=$(scripts/python-env.sh messages)/python3
PATH="$broker:$PATH" PYTHONDONTWRITEBYTECODE=1 PYTHONPATH="$PWD/tests/real:$PWD/python" \
    "$python" -m unittest discover --verbose tests/clients/messages
