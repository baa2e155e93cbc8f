#!/usr/bin/env bash
# Lints the shell and Python files of all folders, and checks the types of the Python files that are no tests.
# scripts/unchecked-python.txt lists the files that are older than this check. It gets no new lines.
#
#   scripts/lint-scripts.sh [FILE…]   only these files
set -uo pipefail
cd "$(dirname "$0")/.." || exit 1

selected=("$@")
files() { # files SUFFIX INTERPRETERS: by the name, or by the first line of a file without a suffix
    local file
    git --literal-pathspecs ls-files -z -co --exclude-standard -- "${selected[@]}" | while IFS= read -r -d '' file; do
        [ -f "$file" ] || continue
        case "${file##*/}" in
        *."$1") echo "$file" ;;
        *.*) ;;
        *) ! head -n 1 "$file" | grep -qaE "^#!.*\b($2)\b" || echo "$file" ;;
        esac
    done
}
mapfile -t shell < <(files sh 'sh|bash')
mapfile -t python < <(files py 'python3?' | grep -vxFf scripts/unchecked-python.txt)
mapfile -t typed < <(printf '%s\n' "${python[@]}" | grep -vE '^$|(^|/)(tests/|test_[^/]*$)')

failed=0
[ "${#shell[@]}" -eq 0 ] || scripts/linter.sh shellcheck -x "${shell[@]}" || failed=1
# Without files, ruff would check all of them.
[ "${#python[@]}" -gt 0 ] || exit "$failed"
scripts/linter.sh ruff check --no-cache --config python/pyproject.toml "${python[@]}" || failed=1
mypy=(scripts/linter.sh mypy --cache-dir target/mypy --config-file python/pyproject.toml)
"${mypy[@]}" python/muster || failed=1
# One by one, because scripts of different folders can have the same name.
for file in "${typed[@]}"; do
    [[ $file == python/muster/* ]] || MYPYPATH=python "${mypy[@]}" --python-version 3.11 \
        --follow-imports silent --ignore-missing-imports --no-error-summary "$file" || failed=1
done
exit "$failed"
