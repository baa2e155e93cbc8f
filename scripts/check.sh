#!/usr/bin/env bash
# All static checks, the same locally and in CI. It edits nothing. A missing linter is a failure.
set -uo pipefail
cd "$(dirname "$0")/.." || exit 1
. scripts/env.sh
. scripts/steps.sh

# shellcheck disable=SC2206  # the flags must be split into words
flags=(${MUSTER_CARGO_FLAGS:-} --workspace --quiet --keep-going)

step rules scripts/repository_rules.sh
step links scripts/doc_links.py
step format cargo fmt --all --check
step typos scripts/linter.sh typos --format brief
step scripts scripts/lint-scripts.sh
step workflows scripts/linter.sh actionlint
step models scripts/python_models.py --check
step manifest scripts/linter.sh kubernetes-validate --strict packaging/container/kubernetes.yaml
step deny scripts/deny.sh
step clippy no_warnings cargo clippy "${flags[@]}" --all-targets
# Only the pattern selects the tests that `cargo test` leaves out.
step clippy-tests no_warnings cargo clippy "${flags[@]}" --test '*'
step client scripts/check-client.sh
# With the settings of `cargo clippy`, it uses those results instead of checking each crate again.
step rustdoc no_warnings env CLIPPY_ARGS= RUSTC_WORKSPACE_WRAPPER="$(rustc --print sysroot)/bin/clippy-driver" \
    cargo doc "${flags[@]}" --no-deps
mkdir -p target
step sbom packaging/sbom.py "$(uname -m)-unknown-linux-gnu" dev target/muster.cdx.json

summary_with_listed_skips || {
    echo "hint: make fix corrects the format and some lints"
    exit 1
}
