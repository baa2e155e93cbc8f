# shellcheck shell=bash
# Keeps a pipe open for a moment after its reader has ended. A writer that fails meanwhile has failed by itself.
_muster_drain() {
  set -- "$?"
  read -r -t 1 -d '' -n 16384 _muster_rest 2>/dev/null || :
  return "$1"
}
