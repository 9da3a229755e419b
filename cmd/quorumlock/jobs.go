package main

import (
	"context"
	"time"

	"github.com/quorumlock/quorumlock/dashboard/api"
)

// jobs implements "quorumlock jobs", which lists the scheduled jobs with their last claimed ticks (the latest run that
// a process has taken), and "quorumlock jobs forget", which deletes the record of a job.
func (t *tool) jobs() func(context.Context, []string) error {
	do := t.addChangeFlags()
	show := listCommand(t, "jobs.json", "prefix", "NAME\tLAST TICK\tCLAIMED BY\tAGE\tSTUCK FOR",
		func(p api.Jobs) ([]api.Job, string) { return p.Jobs, p.Next },
		func(j api.Job) string {
			stuck := ""
			if j.Ahead > 0 { // the last tick is in the future, and blocks all runs until then
				stuck = j.Ahead.Round(time.Second).String()
			}
			return formatCells(shellQuote(j.Name), j.Tick, processName(j.Replica, j.Client), formatAge(j.ClaimedAt), stuck)
		})
	return func(ctx context.Context, args []string) error {
		if len(args) > 0 && args[0] == forgetJobChange.name {
			return do(ctx, forgetJobChange, args[1:])
		}
		return show(ctx, args)
	}
}
