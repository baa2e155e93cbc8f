#!/usr/bin/env bash
# Checks repository rules that the compiler does not check. Exits with 1 if there is an error. Long
# files only cause a warning.
set -uo pipefail
cd "$(dirname "$0")/.." || exit 1
bad=0

report() { # report WHAT LINES
    [ -z "$2" ] && return
    printf 'rules: %s\n%s\n' "$1" "$2"
    bad=1
}
# Rust lines without their comments, as file:line:code. `://` is not a comment.
code() {
    git ls-files -co --exclude-standard -- "$@" | xargs -r -d '\n' grep -nH '' 2>/dev/null \
        | sed -E 's#^([^:]+:[0-9]+:)[[:space:]]*//.*$#\1#; s#([^:])//.*$#\1#' | grep -vE ':[0-9]+:[[:space:]]*$'
}

# 1. `core`, `worker/agent`, `worker/grading` and `worker/saving` are pure: no runtime, network, disk, clock,
#    randomness or unordered map. Their manifests exclude such crates; this check also covers the standard
#    library, and is faster than the compiler.
report "core and worker/agent must be pure: no runtime, network, disk, clock, randomness or unordered map" "$(
    code 'core/*.rs' 'worker/agent/src/*.rs' 'worker/grading/src/*.rs' 'worker/saving/src/*.rs' \
        | grep -E '\b(tokio|tonic|rocksdb|openraft)\b|SystemTime::now|Instant::now|thread_rng|std::(fs|net)\b|\bHash(Map|Set)\b'
)"
# 2. No unfinished code is merged.
report "unfinished code" "$(code '*.rs' | grep -E '\b(todo|unimplemented)!')"
# 3. The manifests of crates inherit versions from the workspace.
report "versions belong to [workspace.dependencies] in Cargo.toml" "$(
    git ls-files -co --exclude-standard -- '*/Cargo.toml' | xargs -r grep -HnE '^[a-z0-9_-]+ *= *("|\{ *version)' | grep -vE ':(name|path|version|description|edition|license|rust-version|harness|build|repository) *='
)"
# 4. Comments, strings and documentation use plain words. Golden and released data never change.
#    Each row has a word and what to write. The brackets prevent a match in this file.
plain_words='
me[n]d(s|ed|ing)?          fix
(un)?rec[k]on(s|ed|ing)?   calculate, expect
who[e]ver                  the actor: the client that
wh[o]m(ever)?              the actor: the user that
an[e]w                     again
sel[d]om                   rarely
nob[o]dy                   the actor: no member, no user
someb[o]dy                 the actor: a user, an operator'
# Lines with such a word as file:line:text. Of Rust, only comments and strings.
prose=$(
    git grep --untracked -nIiE "\\b($(awk 'NF {printf "%s%s", bar, $1; bar = "|"}' <<<"$plain_words"))\\b" -- . \
        ':!LICENSE*' ':!*.lock' ':!**/golden/*.txt' ':!tests/released' | awk '
        !/^[^:]+\.rs:/ { print; next }
        {
            match($0, /:[0-9]+:/)
            place = substr($0, 1, RSTART + RLENGTH - 1); rest = substr($0, RSTART + RLENGTH); text = ""
            while (match(rest, /\/\/.*|"([^"\\]|\\.)*("|$)/)) {
                text = text " " substr(rest, RSTART, RLENGTH); rest = substr(rest, RSTART + RLENGTH)
            }
            print place text
        }'
)
report "use plain words" "$(
    while read -r word alternative; do
        [ -z "$word" ] || sed -nE "s/^([^:]+:[0-9]+:).*\\b($word)\\b.*/\\1 \"\\2\": write $alternative/Ip" <<<"$prose"
    done <<<"$plain_words"
)"
# 5. Lines of documentation have at most 100 columns, except in tables, links, examples and the
#    generated usage of a command.
# shellcheck disable=SC2016  # the backticks are part of the pattern
report "lines over 100 columns" "$(
    git ls-files -co --exclude-standard -- ':(glob)*.md' 'docs/*.md' | xargs -r -d '\n' awk '
        FNR == 1 { example = 0 }
        /^ *```/ { example = !example }
        !example && !/^Usage: / && !/^ *\|/ && !/\]\(|:\/\// { print FILENAME ":" FNR ":" $0 }
    ' | LC_ALL=C.UTF-8 grep -E '^[^:]+:[0-9]+:.{101}' | cut -c 1-100
)"

# 6. No code serves programs from before the last release. Only `compat` and `stored` compare cluster versions.
report "a gate of an older version" "$(
    git ls-files -co --exclude-standard -- '*.rs' packaging/scripts ansible/roles/settings \
        | xargs -r -d '\n' scripts/old_gates.py 2>&1
)"

# 7. Daemons supervise their background loops. A spawn counts as a loop if it contains `loop` or `while`, or
#    calls a function with a name that loops have here. The task of one request or connection is exempt with
#    a comment above it: `// Unsupervised: REASON`.
# shellcheck disable=SC2016  # the program is for awk
report "start a background loop with muster_proto::supervise, or give the reason as \`// Unsupervised:\`" "$(
    git ls-files -co --exclude-standard -- 'coordinator/*.rs' 'worker/*.rs' 'gateway/*.rs' 'proto/*.rs' \
        'store/*.rs' 'drivers/*.rs' 'cli/src/commands/daemon/*.rs' \
        | grep -vE '/tests/|_test\.rs$|/bench\.rs$' | xargs -r -d '\n' awk '
        FNR == 1 { is_test = 0; depth = 0; previous = "" }
        /^mod tests \{/ { is_test = 1 }
        is_test { next }
        { line = $0; sub(/\/\/.*/, "", line) }
        !depth && previous !~ /\/\/ Unsupervised: / && match(line, /(\.|::)spawn\(/) {
            place = FILENAME ":" FNR; call = ""; line = substr(line, RSTART); is_open = 1
        }
        is_open {
            call = call " " line
            depth += gsub(/\(/, "", line) - gsub(/\)/, "", line)
            if (depth <= 0) {
                depth = 0; is_open = 0
                if (call !~ /supervise::|restarting\(/ \
                    && call ~ / (loop|while) |[ .:(](run|watch|serve|follow|accept|tend|keep[a-z_]*)\(/) print place
            }
        }
        { previous = $0 }'
)"

# 8. The list of stored tags only grows: each line that the history has ever had is still there.
tags=core/format/tags.txt
# Two branches took tag 10 at once, so these fields got the next tags at their merge. No release has the lines.
renumbered=$'Verdicts 10 end: Option<Box<EndVerdict>>\nVerdicts 11 exited: Option<Tick>'
report "restore these lines of $tags; its head explains how to record a change" "$(
    git log --format= --patch -- $tags | sed -nE 's/^\+([^+#].*)/\1/p' | grep -vxFf $tags | grep -vxF "$renumbered"
)"
# 9. The gate does not run `cargo test --doc`, which would visit 49 crates and find no example.
# shellcheck disable=SC2016  # the backticks are part of the pattern
report "examples in doc comments are not run: mark this one as text, or make it a test" "$(
    git grep --untracked -nE '^\s*//[/!] *```' -- '*.rs' | awk 'NR % 2 && !/```text$/'
)"
# 10. A test that does nothing on this machine says so, and the gate then compares the reason with its list.
report "a test returns early without a reason: call muster_skip::skip first, or fail" "$(
    git ls-files -co --exclude-standard -- '*.rs' | xargs -r -d '\n' scripts/skips/silent.py 2>&1
)"
# 11. One formatter rounds sizes and money, and splits a duration into units.
report "format this figure with core/model/src/values/figures.rs" "$(
    git grep --untracked -nE ':\.[0-9a-z$*]+\} ?([KMGT]iB|USD)|\} (d|h|min) \{[^}]*\} (h|min|s)\b' -- \
        '*.rs' ':!bench' ':!simulator' ':!tests'
)"

long=$(git ls-files -co --exclude-standard -- '*.rs' | xargs -r -d '\n' wc -l 2>/dev/null | awk '$2 != "total" && $1 > 500 {print "  " $1 " " $2}' | sort -rn)
[ -z "$long" ] || printf 'rules: warning: files over 500 lines: does each still have one purpose?\n%s\n' "$long"

[ "$bad" -eq 0 ] || exit 1
