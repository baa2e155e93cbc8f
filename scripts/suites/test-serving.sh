#!/usr/bin/env bash
# Runs unchanged servers from PyPI as services.
#
#   scripts/suites/test-serving.sh        examples/serve, WebSockets, events and gRPC
#   scripts/suites/test-serving.sh short  only WebSockets and events; part of `make test-system`
#   scripts/suites/test-serving.sh all    also an embedding model from Hugging Face; `make test-serving`
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/env.sh

use_program
export PYTHONDONTWRITEBYTECODE=1
export PYTHONPATH="$PWD/tests/serving:$PWD/tests/real"
failed=0

run() { # run ENVIRONMENT TEST…
    local programs
    if programs=$(scripts/python-env.sh "$1"); then
        PATH="$programs:$PATH" python3 -m unittest --verbose "${@:2}" || failed=1
    elif python3 -m pip index versions --retries 1 uvicorn >/dev/null 2>&1; then
        failed=1
    else
        echo "${*:2}: skipped, PyPI cannot be reached" >&2
    fi
}
if [ "${1:-}" = short ]; then
    run serving -k websocket test_streams
else
    run serving test_example test_streams
fi
[ "${1:-}" != all ] || run embedding test_embeddings
exit "$failed"
