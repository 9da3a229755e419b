package main

import (
	"context"
	"time"

	"github.com/quorumlock/quorumlock/dashboard/api"
)

// jobs implements "quorumlock jobs", which lists the scheduled jobs, and "quorumlock jobs forget", which deletes the
// record of a job. A tick is the number of one run of a job, usually its planned time. A process claims a tick to
// reserve that run, and the cluster records the last claimed tick of each job.
func (t *tool) jobs() func(context.Context, []string) error {
	runAction := t.addAdminFlags()
	show := listCommand(t, "jobs.json" /* URL path */, "prefix" /* query parameter */, "NAME\tLAST TICK\tCLAIMED BY\tAGE\tSTUCK FOR\tNOTE",
		func(p api.Jobs) ([]api.Job, string) { return p.Jobs, p.Next },
		func(j api.Job) string {
			if hasNoRun := j.Replica == 0; hasNoRun { // the claimant has two words, as in formatClaimant
				return formatCells(shellQuote(j.Name), "", "no process", "", "", "new")
			}
			timeUntilUnblocked := "" // the column STUCK FOR: how much longer the job will stay blocked
			// Ahead is how far in the future the claimed tick is. A wrong clock causes that, and blocks all runs until then.
			if j.Ahead > 0 {
				timeUntilUnblocked = j.Ahead.Round(time.Second).String()
			}
			return formatCells(shellQuote(j.Name), formatTick(j), formatClaimant(j), formatAge(j.ClaimedAt), timeUntilUnblocked, jobNote(j))
		})
	return func(ctx context.Context, args []string) error {
		if len(args) > 0 && args[0] == forgetJobAction.name {
			return runAction(ctx, forgetJobAction, args[1:])
		}
		return show(ctx, args)
	}
}

func formatTick(j api.Job) string {
	if j.Planned.IsZero() {
		return j.Tick
	}
	return j.Planned.UTC().Format(time.RFC3339Nano)
}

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
