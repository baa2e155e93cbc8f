# shellcheck shell=sh
# SITE [VALUE]: after a program that a loop retries. VALUE is that of a program which is only a variable.
_muster_tried() {
  set -- "$?" "$1" "${2-}"
  _muster_try="$1 $2"
  [ "$3" != false ] || _muster_try=
  return "$1"
}

# After its loop, which fails if the last try has failed.
_muster_gave_up() {
  set -- "$?" "${_muster_try:-0 0}"
  _muster_try=
  _muster_judge "${2% *}" "${2#* }" 0 || :
  return "$1"
}
