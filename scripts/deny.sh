#!/usr/bin/env bash
# Checks the dependencies: licences, crates that are not allowed and sources (deny.toml), and known
# vulnerabilities where their database can be reached. Called by `make check`.
set -euo pipefail
cd "$(dirname "$0")/.."

deny=(scripts/linter.sh cargo-deny --log-level error)
"${deny[@]}" check bans licenses sources
if reason=$(timeout 60 "${deny[@]}" fetch db 2>&1); then
    "${deny[@]}" check --disable-fetch advisories
else
    reason=$(grep -v '^[[:space:]]*$' <<<"$reason" | tail -n 1 || true)
    echo "skipped: advisories, because their database cannot be reached: ${reason:-no answer in 60 s}"
fi
