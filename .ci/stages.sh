# shellcheck shell=bash
# Runs the stages of .ci/run, which sources this file, and reports their results. The stage NAME is the function stage_NAME.
# A stage that fails stops no other stage.

scratch=$(mktemp -d)
mkdir "$scratch/stages"
: >"$scratch/started"
background=() # process groups

step() { printf '\n== %s (at %d s)\n' "$*" "$SECONDS"; }

all_stages() { compgen -A function stage_ | sed "s/^stage_//"; }

# run runs stages in turn, and prints their output as it comes.
run() {
	local stage
	for stage; do
		step "$stage"
		record "$stage" 2>&1 | tee "$scratch/stages/$stage.log"
	done
}

# in_background runs stages in turn at a niceness. It prints the output of each stage when that stage has ended.
in_background() { # NICENESS STAGE...
	set -m # in a process group of its own, which can be ended as a whole
	run_quietly "$@" </dev/null &
	background+=($!)
	set +m
}

run_quietly() {
	local stage
	renice -n "$1" -p "$BASHPID" >/dev/null
	for stage in "${@:2}"; do
		record "$stage" >"$scratch/stages/$stage.log" 2>&1
		step "$stage has ended"
		cat "$scratch/stages/$stage.log"
	done
}

await_background() {
	wait
	background=()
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

stop_background() {
	local group
	for group in ${background[@]+"${background[@]}"}; do kill -- "-$group" 2>/dev/null || true; done
}

# print_failure repeats the failures of a stage's tests, since a dump of goroutines buries them. Otherwise it repeats the last lines.
print_failure() {
	local log=$scratch/stages/$1.log failures
	step "what failed in $1"
	failures=$(grep -aE -A 12 '^ *--- FAIL|^panic:|^fatal error:|^SIG[A-Z]+:|^WARNING: DATA RACE|\[(build|setup) failed\]' "$log" || tail -n 30 "$log")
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
