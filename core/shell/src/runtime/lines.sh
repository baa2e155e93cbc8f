# shellcheck shell=sh
_muster_passed=

# SITE: at the end of a line, which bash does not reach after an error in an expansion.
_muster_line_end() {
  set -- "$?" "$1"
  _muster_passed=$2
  return "$1"
}

# SITE: at the start of the line after it.
_muster_line_after() {
  set -- "$?" "$1"
  [ "$_muster_passed" = "$2" ] || _muster_judge 1 "$2" 0 || :
  return "$1"
}
