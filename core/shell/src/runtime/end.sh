# shellcheck shell=sh disable=SC2154
# SITE: after the last command. Its answer is the exit code of the text, as in a terminal.
_muster_end() {
  set -- "$?" "$1"
  eval "_muster_line=\$_muster_site_$2"
  [ "$1" = 0 ] || _muster_note "$_muster_scope-end" "$1" "$_muster_line"
  return "$1"
}
