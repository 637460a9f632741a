# `interrupt.sh DELAY COMMAND...` repeats a command until it exits by itself. DELAY seconds after each progress line that
# no earlier run has printed, it kills the command, and appends that line to /run/interrupted.
set -u
delay=$1
shift
declare -A seen
rm -f /run/progress
mkfifo /run/progress
: > /run/interrupted

for _ in {1..100}; do
  "$@" > /run/output 2> /run/progress &
  pid=$!
  while read -r line; do
    # Counters and durations do not make a step new.
    step=line:${line//[0-9]/}
    # A kill after an error message, or an item of its list, would hide the failure.
    if [[ $line == mainstay:* || $line == "- "* ]]; then
      echo "$line" >&2
    elif [[ -z ${seen[$step]:-} ]]; then
      [[ $delay == 0 ]] || sleep "$delay"
      kill -KILL $pid
      seen[$step]=1
      echo "$line" | tee -a /run/interrupted >&2
      break
    fi
  done < /run/progress
  wait $pid
  status=$?
  if ((status != 128 + 9)); then
    cat /run/output
    exit $status
  fi
done
exit 1
