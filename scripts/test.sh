#!/usr/bin/env bash
# Runs all tests. Tests with real processes use the binary of `make build` (MUSTER_BIN) and run
# examples/digits, so its virtual environment is first in PATH. Tests of the store and the drivers
# use an AWS emulator. Arguments are passed to the test runner: scripts/test.sh -p muster-core
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/env.sh

PATH="$(scripts/python-env.sh):$PATH"
export PATH
# Two tests need torch, which is too large (6 GB) to install automatically. They run if
# scripts/python-env.sh torch has installed it.
[ ! -e "$MUSTER_CACHE/venv-torch/.stamp" ] || export MUSTER_TORCH="$MUSTER_CACHE/venv-torch/bin"
export MUSTER_BIN="$PWD/target/release/muster"
MUSTER_MOTO="$(scripts/python-env.sh moto)/moto_server"
export MUSTER_MOTO
# Tools that check the REST API and the metrics. Without them these tests are skipped with a reason.
MUSTER_API_CHECKS="$(scripts/python-env.sh api)" || MUSTER_API_CHECKS=""
MUSTER_PROMTOOL="$(scripts/promtool.sh)" || MUSTER_PROMTOOL=""
export MUSTER_API_CHECKS MUSTER_PROMTOOL
MUSTER_OPENLINEAGE="$(scripts/python-env.sh lineage)" || MUSTER_OPENLINEAGE=""
export MUSTER_OPENLINEAGE
# An identity provider, for tests of logins.
MUSTER_OIDC="$(scripts/node-env.sh oidc)" || MUSTER_OIDC=""
export MUSTER_OIDC
# The generator of the Python client, for a test and a guide. It is last in PATH, because its
# directory has a python3 too.
MUSTER_CLIENTS="$(scripts/python-env.sh clients)" || MUSTER_CLIENTS=""
export MUSTER_CLIENTS PATH="$PATH${MUSTER_CLIENTS:+:$MUSTER_CLIENTS}"
# Tests of rolling upgrades need a released binary. It is not built automatically, because that
# takes as long as a build of the current one.
if ! MUSTER_RELEASED_BIN="$(scripts/released.sh --cached 931d86d)"; then
    echo "tests of rolling upgrades are skipped" >&2
fi
export MUSTER_RELEASED_BIN
scripts/chaos-tools.sh
scripts/container-tools.sh
scripts/count-tools.sh
scripts/slurm-tools.sh

# The simulator uses fixed seeds, and additional ones that change every day.
# shellcheck disable=SC2017  # the division rounds to whole days
export MUSTER_SEEDS_FROM="${MUSTER_SEEDS_FROM:-$(($(date +%s) / 86400 * 1000))}"
echo "simulator seeds of today: $MUSTER_SEEDS_FROM to $((MUSTER_SEEDS_FROM + 199)); MUSTER_SEEDS_FROM=$MUSTER_SEEDS_FROM repeats them"

# The long versions of tests take longer than the default time limit of a test.
[ "${MUSTER_SCALE:-}" != full ] || export NEXTEST_PROFILE="${NEXTEST_PROFILE:-full}"

scope=(--workspace)
[ "$#" -eq 0 ] || scope=()
# shellcheck disable=SC2206  # the flags must be split into words
cargo_flags=(${MUSTER_CARGO_FLAGS:-} --release)

# Runs the rustdoc examples only of crates that have some, because each crate costs the time to link
# a program.
if [ "$#" -eq 0 ]; then
    while IFS= read -r manifest; do
        crate=$(dirname "$manifest")
        if [ -f "$crate/src/lib.rs" ] && grep -rhE '^\s*//[/!] ```' "$crate/src" | awk -f scripts/doc-examples.awk; then
            cargo test "${cargo_flags[@]}" --quiet --doc --manifest-path "$manifest"
        fi
    done < <(git ls-files '*/Cargo.toml')
fi

# A page that fails does not prevent the other tests.
pages=0
[ "$#" -gt 0 ] || scripts/test-docs.sh || pages=$?

# Real programs that need no large packages. `make test-real` runs the others.
real=0
[ "$#" -gt 0 ] || scripts/test-real.sh joblib pytest make || real=$?

# The Python package.
python=0
[ "$#" -gt 0 ] || python3 -m unittest discover --start-directory python/tests --top-level-directory python || python=$?

# The commands of Slurm, with submitit and simple-slurm.
slurm=0
[ "$#" -gt 0 ] || scripts/test-slurm-clients.sh || slurm=$?

# Real servers as services.
serving=0
[ "$#" -gt 0 ] || scripts/test-serving.sh || serving=$?

# System calls, syncs, bytes and instructions, against bench/ranges/counts.toml.
counts=0
[ "$#" -gt 0 ] || bench/counts.py || counts=$?

packages=0
[ "$#" -gt 0 ] || packaging/test.sh || packages=$?

# The dashboard in a browser.
ui=0
[ "$#" -gt 0 ] || scripts/test-ui.sh || ui=$?

# The Ansible collection.
ansible=0
[ "$#" -gt 0 ] || scripts/test-ansible.sh short || ansible=$?

# The tests are compiled first, so that other checkouts can use the results. The run is last, so that
# its summary is at the end of the output.
if cargo nextest --version >/dev/null 2>&1; then
    run=(cargo nextest run)
else
    run=(cargo test --lib --bins --tests)
fi
run+=("${cargo_flags[@]}" "${scope[@]}")
"${run[@]}" --no-run "$@"
python3 scripts/source_times.py "$CARGO_TARGET_DIR"
# Tests with processes mostly wait, so there are more of them than cores.
NEXTEST_TEST_THREADS="${NEXTEST_TEST_THREADS:-$(($(nproc) + 1))}" "${run[@]}" --no-fail-fast "$@"
if [ "$pages" -ne 0 ]; then
    echo "examples of the documentation failed, see above" >&2
fi
if [ "$real" -ne 0 ]; then
    echo "tests of real programs failed, see above; scripts/test-real.sh joblib pytest make repeats them" >&2
fi
if [ "$python" -ne 0 ]; then
    echo "tests of the Python package failed, see above; python3 -m unittest in python/ repeats them" >&2
fi
if [ "$slurm" -ne 0 ]; then
    echo "tests of the commands of Slurm failed, see above; scripts/test-slurm-clients.sh repeats them" >&2
fi
if [ "$serving" -ne 0 ]; then
    echo "tests of real servers failed, see above; scripts/test-serving.sh repeats them" >&2
fi
if [ "$counts" -ne 0 ]; then
    echo "the budget of one task is not as expected, see above; bench/counts.py repeats the test" >&2
fi
if [ "$packages" -ne 0 ]; then
    echo "tests of the packages failed, see above; packaging/test.sh repeats them" >&2
fi
if [ "$ui" -ne 0 ]; then
    echo "tests of the dashboard failed, see above; scripts/test-ui.sh repeats them" >&2
fi
if [ "$ansible" -ne 0 ]; then
    echo "tests of the Ansible collection failed, see above; scripts/test-ansible.sh short repeats them" >&2
fi
[ "$pages" -eq 0 ] && [ "$real" -eq 0 ] && [ "$python" -eq 0 ] && [ "$slurm" -eq 0 ] && [ "$counts" -eq 0 ] \
    && [ "$serving" -eq 0 ] && [ "$packages" -eq 0 ] && [ "$ui" -eq 0 ] && [ "$ansible" -eq 0 ]
