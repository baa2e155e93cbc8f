# shellcheck shell=sh
# SITE: after the program of `PROGRAM && break`.
_muster_tried() {
  _muster_try="$? $1"
  return "${_muster_try% *}"
}

# After its loop, which fails if the last try has failed.
_muster_gave_up() {
  set -- "$?" "${_muster_try:-0 0}"
  _muster_try=
  _muster_judge "${2% *}" "${2#* }" 0 || :
  return "$1"
}
