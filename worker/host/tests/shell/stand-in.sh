#!/bin/sh
# Stands for each program of a text: records the call, and crashes if a test has planted that.
PATH=/usr/bin:/bin
name=${0##*/}
call="$name $*"
printf '%s\n' "$call" >>"$RUN/calls"
if [ "$call" = "$CRASHING_CALL" ] && mkdir "$RUN/crashed" 2>/dev/null; then exit "$CRASH_CODE"; fi
case " $REAL " in *" $name "*)
  # What `xargs` and `timeout` start is a stand-in too.
  [ "$name" = zgrep ] || PATH=${0%/*}
  [ -x "/usr/bin/$name" ] && exec "/usr/bin/$name" "$@"
  exec "/bin/$name" "$@"
  ;;
esac
for file; do case $file in /dev/fd/*) cat "$file" >/dev/null ;; esac done
case $call in
'crash '*) echo half && exit "${1:-3}" ;;
'server '* | 'vllm serve '* | 'tensorboard '* | 'nvidia-smi dmon'*) exec sleep 60 ;;
'python endless.py')
  # Python ignores SIGPIPE, and exits with 1.
  trap '' PIPE
  while echo row 2>/dev/null; do :; done
  exit 1
  ;;
'conda shell.bash hook') echo 'CONDA_SHLVL=0' ;;
*) echo 2 ;;
esac
