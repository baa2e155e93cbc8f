#!/usr/bin/env bash
# Generates clients from coordinator/openapi.json with the usual generators, and runs a job with
# them. Also runs examples/airflow with Airflow. `make test-system` tests
# the clients in TypeScript and of openapi-python-client.
#
# Missing tools are installed into the cache: grpcurl, Go and Java from conda-forge, if there is a
# micromamba. Clients without their tools are skipped with the reason.
#
#   MUSTER_MAVEN=1     also compiles the Java client, whose packages Maven downloads
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/env.sh

use_program
export PYTHONDONTWRITEBYTECODE=1
failed=0

# --- The Airflow operator ---
if airflow=$(scripts/python-env.sh airflow); then
    PYTHONPATH=tests/real "$airflow/python3" -m unittest --verbose tests/clients/airflow/test_airflow.py || failed=1
fi

# --- The relay for NATS ---
scripts/suites/test-messages.sh || failed=1

# --- The clients of Slurm ---
scripts/suites/test-slurm-clients.sh all || failed=1

# --- grpcurl, and the clients of openapi-generator ---
missing=()
command -v grpcurl >/dev/null 2>&1 || missing+=(grpcurl)
command -v go >/dev/null 2>&1 || missing+=(go)
command -v java >/dev/null 2>&1 || missing+=(openjdk)
conda="$MUSTER_CACHE/clients-conda"
if [ "${#missing[@]}" -gt 0 ] && command -v micromamba >/dev/null 2>&1; then
    if [ ! -e "$conda/.complete" ]; then
        echo "clients: installing ${missing[*]} from conda-forge into $conda (up to 500 MB, once)" >&2
        rm -rf "$conda"
        micromamba create --yes --quiet --prefix "$conda" --channel conda-forge "${missing[@]}" >&2
        touch "$conda/.complete"
    fi
    PATH="$conda/bin:$PATH"
fi
scripts/doc_examples.py docs/src/reference/api.md || failed=1
if ! command -v java >/dev/null 2>&1; then
    echo "openapi-generator: skipped, it needs Java (apt-get install default-jre-headless)" >&2
else
    PATH="$(scripts/python-env.sh generator):$PATH"
    if node=$(scripts/node-env.sh typescript); then PATH+=:$node/.bin; fi
    export PATH
    PYTHONPATH=tests/real python3 -m unittest --verbose tests/clients/test_generated.py || failed=1
fi
exit "$failed"
