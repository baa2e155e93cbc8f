# shellcheck shell=sh disable=SC2154
# SITE ANSWER: ends a substitution whose output a condition compares as a number. A program that prints one has
# answered, whatever its exit code is.
_muster_number() {
  set -- "$?" "$1" "$2"
  printf '%s\n' "$_muster_output"
  case ${_muster_output##*[ +-]} in '' | *[!0-9]*) _muster_judge "$1" "$2" "$3" || : ;; esac
  return "$1"
}
