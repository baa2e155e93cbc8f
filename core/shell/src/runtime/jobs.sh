# shellcheck shell=bash disable=SC2154,SC2034,SC2086
# Jobs in the background. Each has its own scope, because the text may handle its failure when it waits for it.
# No job gets a shell around it, so `$!` stays the ID of the program.

# A subshell inherits the list of jobs, but cannot wait for them.
_muster_own() {
  _muster_self=${BASHPID-}
  [ -n "$_muster_self" ] || IFS=' ' read -r _muster_self _muster_rest </proc/self/stat || :
  [ "$_muster_self" = "${_muster_owner-}" ] || _muster_owner=$_muster_self _muster_jobs=
}

_muster_fork() {
  _muster_own
  _muster_count=$((${_muster_count-0} + 1))
  _muster_outer=${_muster_scope-}
  _muster_scope=$_muster_self.$_muster_count.${RANDOM-}
}

# SITE ANSWER
_muster_started() {
  eval "_muster_job_$!='$1 $2 $_muster_scope' _muster_killed_$!="
  _muster_jobs="$_muster_jobs $!"
  _muster_scope=$_muster_outer
}

# The arguments of `wait` for the job `$pid`. Sets `$code`, and `$is_harmless` if that is no failure. Fails if a
# signal has interrupted the wait.
_muster_reap() {
  local job killed
  code=0 is_harmless=
  command wait "$@" || code=$?
  if [ "$code" -gt 128 ] && [ "$pid" != 0 ] && command kill -0 "$pid" 2>/dev/null; then
    [ "$mode" != checked ] || _muster_fail "$code" "$site"
    return 1
  fi
  # `wait -n` and `wait %1` do not find a job that has ended before them.
  case $pid:$code:$mode in
  0:127:checked | 0:127:repeated)
    _muster_ended_jobs || :
    return 0
    ;;
  esac
  eval "job=\${_muster_job_$pid:-'$site 0 none'} killed=\${_muster_killed_$pid-} _muster_job_$pid="
  eval "set -- $job"
  eval "job=\${_muster_site_$1-}"
  if _muster_noted "$3"; then
    code=$_muster_code job=$_muster_line
  elif [ "$code" -le "$2" ]; then
    is_harmless=1
  fi
  case $killed:" ${_muster_signals-} " in 1:* | *" $code "*) is_harmless=1 ;; esac
  case $is_harmless:$mode in
  :checked | :repeated)
    _muster_note "${_muster_scope-}" "$code" "$job"
    _muster_exit "$code"
    ;;
  esac
}

# SITE MODE ARGUMENTS, in place of `wait`. The mode is `checked`, `handled`, or `repeated` if the text waits again
# after a signal.
_muster_wait() {
  local site="$1" mode="$2" pid code=0 is_harmless='' failure=0 job
  shift 2
  _muster_own
  [ -z "${_muster_off-}${_muster_asks-}" ] || mode=off
  if [ $# = 0 ]; then
    eval "set -- $_muster_jobs"
    for pid; do
      eval "job=\$_muster_job_$pid"
      [ -n "$job" ] || continue
      _muster_reap "$pid" || return "$code"
      [ "$is_harmless:$failure:$mode" != :0:handled ] || failure=$code
    done
    _muster_jobs=
    command wait && return "$failure"
    return
  fi
  for pid; do
    case $pid in
    -*)
      pid=0
      _muster_reap "$@"
      break
      ;;
    '' | *[!0-9]*)
      job=$pid pid=0
      _muster_reap "$job"
      ;;
    *) _muster_reap "$pid" || return "$code" ;;
    esac
  done
  case $mode in checked | repeated) return 0 ;; esac
  return "$code"
}

# ARGUMENTS, in place of `kill`. A job that still runs may then end with any code.
_muster_kill() {
  local pid
  for pid; do
    pid=${pid#-}
    case $pid in '' | *[!0-9]*) continue ;; esac
    ! command kill -0 "$pid" 2>/dev/null || eval "_muster_killed_$pid=1"
  done
  command kill "$@"
}

# After the last command: checks the jobs that have ended without a `wait`. A program may have stopped them.
_muster_ended_jobs() {
  local status="$?" site=0 mode=checked pid code is_harmless job _muster_signals="129 130 143 ${_muster_signals-}"
  _muster_own
  [ -z "${_muster_off-}" ] || return "$status"
  eval "set -- $_muster_jobs"
  for pid; do
    eval "job=\$_muster_job_$pid"
    [ -z "$job" ] || command kill -0 "$pid" 2>/dev/null || _muster_reap "$pid"
  done
  return "$status"
}
