package main

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock/dashboard/api"
)

// jobs implements "quorumlock jobs", which lists the scheduled jobs, and its subcommands "run" and "forget". A tick is the
// number of one run of a job, usually its planned time. A process claims a tick to reserve that run, and the cluster
// records the last claimed tick of each job.
func (t *tool) jobs() func(context.Context, []string) error {
	prepare := t.addRequestFlags()
	planned := t.flags.String("planned", "", "with run: make up the missed run of this `time`, which quorumlock job NAME lists\n(default: a run for now)")
	wait := t.flags.Duration("wait", 10*time.Minute, "with run: wait at most this long for the outcome; 0 waits indefinitely")
	show := list[api.Jobs, api.Job]{
		path: "jobs.json", searchParam: "prefix",
		head:      "NAME\tLAST TICK\tCLAIMED BY\tAGE\tSTUCK FOR\tNOTE\t" + jobStateHead,
		split:     func(p api.Jobs) ([]api.Job, string) { return p.Jobs, p.Next },
		formatRow: func(j api.Job) string { return formatLastClaim(j) + "\t" + formatJobState(j) },
		itemName:  "job", otherPlaces: "Keys and singletons are in quorumlock elections.",
	}.command(t)
	return func(ctx context.Context, args []string) error {
		switch {
		case len(args) > 0 && args[0] == runJobAction.name:
			fields, err := prepare(runJobAction, args[1:])
			return firstError(err, func() error { return t.runJob(ctx, fields, *planned, *wait) })
		case isGiven(t.flags, "planned") || isGiven(t.flags, "wait"):
			return fmt.Errorf("%w: -planned and -wait are only for jobs run", errUsage)
		case len(args) > 0 && args[0] == forgetJobAction.name:
			fields, err := prepare(forgetJobAction, args[1:])
			return firstError(err, func() error { return t.forgetJob(ctx, fields) })
		}
		return show(ctx, args)
	}
}

// forgetJob implements "quorumlock jobs forget". It asks no question, because scripts use it to unblock a live job.
func (t *tool) forgetJob(ctx context.Context, fields map[string]string) error {
	j, readErr := readCurrent[api.Job](ctx, t, "job.json", fields["name"]) // the action does not depend on this read
	if readErr == nil && j.Processes > 0 {
		fmt.Fprintf(t.errOut, "warning: %s is still scheduled by %s. Without its record, the job goes on, and may repeat a run that has happened.\n",
			shellQuote(j.Name), countProcesses(j.Processes))
	}
	return adviseOnJob(fields["name"], t.performAndReport(ctx, forgetJobAction, fields), readErr)
}

func hasRun(j api.Job) bool { return j.Replica != 0 }

// formatLastClaim returns the cells from NAME to NOTE.
func formatLastClaim(j api.Job) string {
	if !hasRun(j) { // the claimant has two words, as in formatClaimant
		return formatCells(shellQuote(j.Name), "", "no process", "", "", listNote(j))
	}
	return formatCells(shellQuote(j.Name), formatTick(j), formatClaimant(j), formatAge(j.ClaimedAt), formatStuckFor(j), listNote(j))
}

const jobStateHead = "LAST SUCCESS\tNEXT RUN\tSKIPS\tTROUBLE\tERROR"

// formatJobState returns the cells under jobStateHead.
func formatJobState(j api.Job) string {
	next := formatSecond(j.NextRun)
	switch {
	case j.Stale:
		next = "unknown"
	case j.Unscheduled:
		next = "unscheduled"
	case j.NextRunWaits:
		next = "waiting"
	}
	skips := ""
	if j.Skips != nil {
		skips = cmp.Or(nonZero(j.Skips.Count), "unknown")
	}
	return formatCells(formatSecond(j.LastSuccess), next, skips, j.Trouble, formatLastLoss(j))
}

// formatLastLoss returns the cause of the last failure or skip. It has an age, because it stays after later runs.
func formatLastLoss(j api.Job) string {
	switch f, s := j.LastFailure, j.Skips; {
	case s != nil && (f == nil || s.At.After(f.At)):
		return joinKnown(": ", "skipped "+formatAge(s.At)+" ago", s.Cause)
	case f != nil:
		return "failed " + formatAge(f.At) + " ago: " + formatFailure(f)
	}
	return ""
}

// formatStuckFor returns how far in the future the claimed tick is. A wrong clock causes that, and blocks all runs until then.
func formatStuckFor(j api.Job) string {
	if j.Ahead <= 0 {
		return ""
	}
	return j.Ahead.Round(time.Second).String()
}

func formatTick(j api.Job) string { return cmp.Or(formatTime(j.Planned), j.Tick) }

// formatClaimant uses two words, like processName, for scripts that split a row at spaces.
func formatClaimant(j api.Job) string {
	switch {
	case j.Restored:
		return "earlier cluster"
	case j.Departed:
		return "departed process"
	case j.InstanceName != "":
	case j.Owner != "":
		return "client " + j.Owner
	case j.Address != "":
		return "replica " + j.Address
	}
	return processName(j.Replica, j.Client, j.InstanceName)
}

// listNote returns the cell NOTE, which is one word for scripts. A requested run claims no tick.
func listNote(j api.Job) string {
	switch r := j.Request; {
	case r != nil && r.Outcome == api.RunRunning && !j.Stale:
		return "running-on-request"
	case !hasRun(j) && (r == nil || r.Outcome == api.RunRefused):
		return "new"
	}
	return jobNote(j)
}

// jobNote describes the run of the last claimed tick.
func jobNote(j api.Job) string {
	switch {
	case j.Failed: // a skipped run may have been made up, and then have failed
		return "failed"
	case j.Skipped:
		return "skipped"
	case j.Running:
		return "running"
	}
	return ""
}
