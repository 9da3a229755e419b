package main

import (
	"cmp"
	"context"
	"fmt"

	"github.com/quorumlock/quorumlock/dashboard/api"
)

// job implements "quorumlock job", which shows one scheduled job.
func (t *tool) job() func(context.Context, []string) error {
	show := detailCommand(t, "job.json", "which job?", formatJob)
	t.explainUsage = explainJobUsage
	return func(ctx context.Context, args []string) error {
		err := show(ctx, args)
		if len(args) == 1 {
			return adviseOnJob(args[0], err, err)
		}
		return err
	}
}

// explainJobUsage returns the error for a subcommand of "jobs" that was given to "job".
func explainJobUsage(args []string) error {
	if len(args) == 0 || args[0] != runJobAction.name && args[0] != forgetJobAction.name {
		return nil
	}
	return &exitError{exitUsage, fmt.Errorf("job only shows a job. To %s one, use quorumlock jobs %[1]s", args[0])}
}

func formatJob(j api.Job) string {
	var d details
	d.add("name", shellQuote(j.Name))
	d.add("trouble", j.Trouble)
	switch {
	case j.Unscheduled:
		d.add("scheduled by", "no process")
	case j.Processes > 0:
		d.add("scheduled by", countProcesses(j.Processes))
	}
	if hasRun(j) {
		d.add("last tick", joinKnown(", ", formatTick(j), jobNote(j)))
		d.add("claimed by", joinKnown(" at ", formatClaimant(j), formatMoment(j.ClaimedAt)))
	}
	d.add("stuck for", formatStuckFor(j))
	d.add("last success", formatMoment(j.LastSuccess))
	d.add("next run", formatMoment(j.NextRun))
	if j.NextRunWaits {
		d.add("next run", "as soon as the job's lock is free")
	}
	if f := j.LastFailure; f != nil {
		d.add("last failure", joinKnown(", ", formatMoment(f.At), prefixKnown("planned for ", formatTime(f.Planned)),
			prefixKnown("attempt ", nonZero(f.Attempt)), prefixKnown("on ", f.Owner)))
		d.add("error", formatFailure(f))
	}
	if s := j.Skips; s != nil {
		d.add("skipped runs", nonZero(s.Count))
		d.add("last skip", joinKnown(": ", formatMoment(s.At), s.Cause))
	}
	for _, runs := range j.Missed {
		times := formatTime(runs.First)
		if !runs.Last.Equal(runs.First) {
			times += " to " + formatTime(runs.Last)
		}
		if runs.MayHaveRun {
			times += " (may have run)"
		}
		d.add("missed", times)
	}
	if r := j.Request; r != nil {
		d.add("requested run", joinKnown(", ", r.Outcome, prefixKnown("requested by ", r.By), formatRun(r), prefixKnown("at ", formatMoment(r.At))))
		d.add("its error", r.Error)
	}
	return d.String() + formatStep(requestedRunStep(j), "" /* command */) + formatStep(jobStep(j))
}

// requestedRunStep returns what the operator should do about the last requested run, or "". It is apart from jobStep,
// because that run stays in the record, and would hide the step for any later trouble.
func requestedRunStep(j api.Job) string {
	if j.Stale || j.Request == nil || j.Request.Outcome != api.RunUnknown {
		return ""
	}
	return "The requested run has no outcome. " + unknownRunAdvice
}

// formatFailure returns the error of a failed run.
func formatFailure(f *api.JobFailure) string {
	text := cmp.Or(f.Error, "no process remembers the error")
	if f.MadeUp {
		text += " (made up since)"
	}
	return text
}

// formatRun says where a requested run has happened, and what its function was given.
func formatRun(r *api.RequestedRun) string {
	return joinKnown(", ", prefixKnown("on ", r.Owner), prefixKnown("with token ", r.Token), prefixKnown("planned for ", formatTime(r.Planned)))
}

// jobStep returns what the operator should do about a job, and the command for that.
func jobStep(j api.Job) (step, command string) {
	name := asArgument(j.Name)
	switch {
	case j.Stale: // the warning about the quorum has the step
	case j.Ahead > 0:
		return "A clock was ahead. Correct it, and then unblock the job with", "jobs forget " + name
	case j.Unscheduled:
		return "If the job was removed from the application, delete its record with", "jobs forget " + name
	case len(j.Missed) > 0:
		return "If you need the work of a missed run, check in your data how much of it was done. Then make it up, as with",
			fmt.Sprintf("jobs run -planned %s %s", formatTime(j.Missed[len(j.Missed)-1].Last), name)
	case j.Trouble != "":
		return "Repair the cause. Then wait for the next run, or start one now with", "jobs run " + name
	}
	return "", ""
}
