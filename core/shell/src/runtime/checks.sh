# shellcheck shell=bash disable=SC2154,SC2034
# The checks after commands. A SITE is the number of a variable with a line of the text. An ANSWER is the highest
# exit code that is no failure. Each check returns the exit code of its command, so `$?` stays true.
# All lines are joined into one, so a statement has one line, and a comment has its own.
_muster_file=${MUSTER_SCRATCH_DIR:+$MUSTER_SCRATCH_DIR/.muster-failures}

# SCOPE CODE LINE
_muster_note() {
  { printf '%s %s %s\n' "$1" "$2" "$3" >>"${_muster_file:-/dev/null}"; } 2>/dev/null || :
}

# SCOPE: finds its first failure.
_muster_noted() {
  [ -s "${_muster_file-}" ] || return 1
  while IFS=' ' read -r _muster_of _muster_code _muster_line; do
    [ "$_muster_of" != "$1" ] || return 0
  done <"$_muster_file"
  return 1
}

# CODE. The user's trap for EXIT runs without checks, and with its stderr.
_muster_exit() {
  _muster_off=1
  [ -z "${_muster_hidden-}" ] || exec 2>&9
  exit "$1"
}

# CODE SITE. SIGPIPE is not noted, because only the check of the pipe knows whether it is a failure. A program that
# ignores SIGPIPE has a code of its own for a closed pipe: 1 or 120 from Python, 23 from curl, 101 from Rust.
_muster_fail() {
  case ${_muster_cut-}:$1 in
  *:141) _muster_exit 141 ;;
  1:1 | 1:2 | 1:23 | 1:101 | 1:120 | 1:125 | 1:255) (echo) 2>/dev/null || _muster_exit 141 ;;
  esac
  eval "_muster_line=\${_muster_site_$2-}"
  _muster_note "${_muster_scope-}" "$1" "$_muster_line"
  _muster_exit "$1"
}

# CODE SITE ANSWER
_muster_judge() {
  [ -z "${_muster_off-}${_muster_asks-}" ] || return "$1"
  ! _muster_noted "${_muster_scope-}" || _muster_exit "$_muster_code"
  [ "$1" -le "$3" ] || _muster_fail "$1" "$2"
  return "$1"
}

# SITE ANSWER
_muster_check() {
  _muster_judge "$?" "$1" "$2"
}

# COMMAND: runs a function whose failure the text handles.
_muster_ask() {
  local _muster_asks=1
  "$@"
}
