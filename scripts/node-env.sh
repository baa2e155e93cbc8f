#!/usr/bin/env bash
# Installs the Node.js packages of a test into the cache and prints their folder. They are installed again
# only if their package.json or the version of Node.js changes.
#
#   scripts/node-env.sh oidc         an identity provider, for tests of logins
#   scripts/node-env.sh typescript   the packages of the guide to a client in TypeScript
#   scripts/node-env.sh ui           the driver of the browser and the check of accessibility
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/env.sh

case "${1:-}" in
oidc)
    package=tests/oidc/package.json
    what="oidc-provider for tests of logins"
    ;;
typescript)
    package=tests/clients/typescript/package.json
    what="openapi-typescript, openapi-fetch and typescript"
    ;;
ui)
    package=tests/ui/package.json
    what="playwright-core and axe-core for tests of the dashboard"
    ;;
*)
    echo "error: unknown packages \"${1:-}\"" >&2
    echo "hint: scripts/node-env.sh [oidc|typescript|ui]" >&2
    exit 2
    ;;
esac
if ! command -v npm >/dev/null 2>&1; then
    echo "node: $what is not installed, because npm is missing (install Node.js 26)" >&2
    exit 1
fi
mkdir -p "$MUSTER_CACHE"
folder="$MUSTER_CACHE/node-$1"
exec 9>"$folder.lock"
flock 9

stamp="$(cat "$package" <(node --version) | sha256sum | cut -d' ' -f1)"
if [ "$(cat "$folder/.stamp" 2>/dev/null)" != "$stamp" ]; then
    echo "node: installing $what into $folder (up to 60 MB, once)" >&2
    rm -rf "$folder"
    mkdir -p "$folder"
    cp "$package" "$folder"
    if ! npm install --prefix "$folder" --engine-strict --loglevel error --no-audit --no-fund --no-package-lock >&2; then
        rm -rf "$folder"
        echo "error: npm could not install the packages of $package" >&2
        echo "hint: they need Node.js 26; if this machine is offline, set npm_config_registry to a mirror" >&2
        exit 1
    fi
    echo "$stamp" >"$folder/.stamp"
fi
echo "$folder/node_modules"
