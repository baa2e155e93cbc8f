# shellcheck shell=bash disable=SC2154
# SITE ANSWERS: checks each program of a pipe. With the site 0, it only returns the first failure. Codes 1 and 120
# often come from writing to a program that has crashed, so a later failure replaces them.
_muster_pipe() {
  set -- "$?" "$1" "$2" "${PIPESTATUS[@]}"
  local status="$1" site="$2" answers="$3" failure=0
  shift 3
  while [ $# -gt 0 ]; do
    if [ "$1" -gt "${answers%%,*}" ] && [ "$1:$(($# > 1))" != 141:1 ]; then
      case $failure in 0 | 1 | 120) failure=$1 ;; esac
    fi
    answers=${answers#*,}
    shift
  done
  if [ "$failure" = 0 ] || [ -n "${_muster_off-}${_muster_asks-}" ]; then
    _muster_judge "$status" "$site" 255
  elif [ "$site" = 0 ]; then
    return "$failure"
  else
    _muster_judge "$failure" "$site" 0
  fi
}
