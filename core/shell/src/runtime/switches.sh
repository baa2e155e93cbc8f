# shellcheck shell=sh
# SITE VALUE: the check of a command that is only a variable, as in `$DEBUG && …`.
_muster_switch() {
  set -- "$?" "$1" "${2-}"
  if [ "$3" = false ]; then
    _muster_judge "$1" "$2" 1
  else
    _muster_judge "$1" "$2" 0
  fi
}
