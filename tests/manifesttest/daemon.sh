#!/usr/bin/env bash
# Runs a daemon of the sandbox in DIRECTORY. If the daemon exits, with any status, the sandbox fails and shows the end of its log.
#
#   daemon.sh DIRECTORY NAME COMMAND...
#
# To stop the daemon on purpose, send SIGTERM to this script.
set -euo pipefail
dir=$1 name=$2
shift 2
log=$dir/logs/$name.log
exec >>"$log" 2>&1 </dev/null

stop() {
	local job
	for job in $(jobs -pr); do kill -KILL "$job" || true; done
	wait
	exit 0
}
trap stop TERM

"$@" &
status=0
wait $! || status=$?
report="$name exited with status $status. Its log ends with:"$'\n'$(tail -n 20 "$log")
echo "$report" >"$dir/state/failure" # boot.sh reads this pipe
