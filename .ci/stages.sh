# shellcheck shell=bash
# Runs the stages of .ci/run, which sources this file, and reports their results. The stage NAME is the function stage_NAME.
# A stage that fails stops no other stage.

scratch=$(mktemp -d)
mkdir "$scratch/stages"
: >"$scratch/started"

step() { printf '\n== %s (at %d s)\n' "$*" "$SECONDS"; }

all_stages() { compgen -A function stage_ | sed "s/^stage_//"; }

# start_job starts a command in a process group of its own, which stop_jobs can end as a whole.
start_job() {
	set -m
	"$@" </dev/null &
	set +m
}

# stop_jobs ends the jobs that still run, and gives their processes up to 30 seconds to clean up.
stop_jobs() {
	local groups group deadline=$((SECONDS + 30))
	groups=$(jobs -pr)
	for group in $groups; do kill -- "-$group" 2>/dev/null || true; done
	for group in $groups; do
		while kill -0 -- "-$group" 2>/dev/null && [ $SECONDS -lt $deadline ]; do sleep 0.1; done
	done
}

# run runs stages in turn, and prints their output as it comes.
run() {
	local stage
	for stage; do
		step "$stage"
		start_job run_aloud "$stage" # a job, because bash would not handle a signal before a command in the foreground has ended
		wait $!
	done
}

run_aloud() { record "$1" 2>&1 | tee "$scratch/stages/$1.log"; }

# in_background runs stages in turn at a niceness. It prints the output of each stage when that stage has ended.
in_background() { # NICENESS STAGE...
	start_job run_quietly "$@"
}

run_quietly() {
	local stage
	renice -n "$1" -p "$BASHPID" >/dev/null 2>&1 || true # it may be refused if the whole run is nicer than that
	for stage in "${@:2}"; do
		record "$stage" >"$scratch/stages/$stage.log" 2>&1
		step "$stage has ended"
		cat "$scratch/stages/$stage.log"
	done
}

# record runs a stage, and writes down its time and result.
record() {
	local start=$SECONDS status
	echo "$1 $start" >>"$scratch/started"
	set +e # with || instead, bash would ignore the failure of a command within the stage
	(
		set -e
		"stage_$1"
	)
	status=$?
	set -e
	echo "$status $((SECONDS - start))" >"$scratch/stages/$1.result"
}

# print_failure repeats the failures of a stage's tests, since a dump of goroutines buries them. Otherwise it repeats the last lines.
print_failure() {
	local log=$scratch/stages/$1.log failures
	failures=$(grep -aE -A 12 '^ *--- FAIL|^panic:|^fatal error:|^SIG[A-Z]+:|^WARNING: DATA RACE|\[(build|setup) failed\]' "$log" || tail -n 30 "$log")
	[ -n "$failures" ] || return 0
	step "what failed in $1"
	head -n 100 <<<"$failures"
}

# print_summary prints what failed, and then the time and result of each of the given stages. It fails unless all have passed.
print_summary() {
	local stage start status seconds result rows='' all_passed=true
	for stage; do
		start=$(sed -n "s/^$stage //p" "$scratch/started" | tail -n 1)
		if [ -z "$start" ]; then
			seconds=0
			result="not run"
		elif [ ! -e "$scratch/stages/$stage.result" ]; then
			seconds=$((SECONDS - start))
			result=interrupted
		else
			read -r status seconds <"$scratch/stages/$stage.result"
			if [ "$status" -eq 0 ]; then result=passed; else result=FAILED; fi
		fi
		[ "$result" = passed ] || all_passed=false
		case $result in FAILED | interrupted) print_failure "$stage" ;; esac
		rows+=$(printf '%-16s %5d s  %s' "$stage" "$seconds" "$result")$'\n'
	done
	if $all_passed; then step "passed"; else step "failed"; fi
	printf %s "$rows"
	$all_passed
}
