#!/usr/bin/env bash
# All static checks, the same locally and in CI. It edits nothing, runs every step even after a
# failure, and lists the failed steps at the end. Steps whose optional tool is missing are skipped
# with the reason.
set -uo pipefail
cd "$(dirname "$0")/.." || exit 1
. scripts/env.sh

failed=()
step() { # step NAME COMMAND…
    local name=$1 from=$SECONDS
    shift
    printf '== %s: %s\n' "$name" "$*"
    if "$@"; then
        printf '   %s ok (%s s)\n' "$name" "$((SECONDS - from))"
    else
        failed+=("$name")
        printf '   %s FAILED (%s s)\n' "$name" "$((SECONDS - from))"
    fi
}
skip() { printf '== %s: skipped, %s\n' "$1" "$2"; }

# shellcheck disable=SC2206  # the flags must be split into words
flags=(${MUSTER_CARGO_FLAGS:-} --release)

step rules scripts/repository_rules.sh
step modules scripts/module_cycles.py
step links scripts/doc_links.py
step scripts python3 -m unittest discover --quiet --start-directory scripts
step format cargo fmt --all --check
step lints cargo clippy "${flags[@]}" --workspace --all-targets --quiet -- -D warnings
step rustdoc env RUSTDOCFLAGS="-D warnings" cargo doc "${flags[@]}" --workspace --no-deps --quiet
python3 scripts/source_times.py "$CARGO_TARGET_DIR"
step deny scripts/deny.sh
step sbom packaging/sbom.py "$(uname -m)-unknown-linux-gnu" dev target/muster.cdx.json
if k8s="$(scripts/python-env.sh k8s)"; then
    step manifest "$k8s/kubernetes-validate" --strict packaging/container/kubernetes.yaml
else
    skip manifest "kubernetes-validate cannot be installed: the Kubernetes manifest is not checked"
fi
step models scripts/python_models.py --check
if lint="$(scripts/python-env.sh lint)"; then
    step ruff "$lint/ruff" check --no-cache --config python/pyproject.toml python scripts/python_models.py
    step mypy "$lint/mypy" --cache-dir target/mypy --config-file python/pyproject.toml python scripts/python_models.py
else
    skip python "ruff and mypy cannot be installed: the Python package is not checked"
fi
if command -v typos >/dev/null 2>&1; then
    step typos typos
else
    skip typos "typos is not installed (cargo install typos-cli): spelling is not checked"
fi
if command -v shellcheck >/dev/null 2>&1; then
    # shellcheck disable=SC2046  # one argument for each file
    step shell shellcheck -x $(git ls-files '*.sh' .ci/run)
else
    skip shell "shellcheck is not installed (apt-get install shellcheck): scripts are not checked"
fi

if [ "${#failed[@]}" -gt 0 ]; then
    printf 'check: FAILED: %s\n' "${failed[*]}"
    echo "hint: make fix corrects the format and some lints"
    exit 1
fi
echo "check: all passed"
