# shellcheck shell=bash disable=SC2154
# The user's own `set -e` ends the shell before a check runs. This trap only names the line.
_muster_errexit() {
  case $-:${BASH_SOURCE[1]-} in
  *e*: | *e*:main | *e*:environment | *e*:"$0") _muster_note "${_muster_scope-}-end" "$1" "$2 ${3%%$'\n'*}" ;;
  esac
}
set -E
trap '{ _muster_errexit "$?" "$LINENO" "$BASH_COMMAND"; } 2>/dev/null' ERR
