package main

import (
	"context"
	"time"

	"github.com/quorumlock/quorumlock/dashboard/api"
)

func (t *tool) jobs() func(context.Context, []string) error {
	do := t.changes()
	show := list(t, "jobs.json", "prefix", "NAME\tLAST TICK\tCLAIMED BY\tAGE\tSTUCK FOR",
		func(p api.Jobs) ([]api.Job, string) { return p.Jobs, p.Next },
		func(j api.Job) string {
			stuck := ""
			if j.Ahead > 0 {
				stuck = j.Ahead.Round(time.Second).String()
			}
			return row(quoted(j.Name), j.Tick, processName(j.Replica, j.Client), ago(j.ClaimedAt), stuck)
		})
	return func(ctx context.Context, args []string) error {
		if len(args) > 0 && args[0] == forget.name {
			return do(ctx, forget, args[1:])
		}
		return show(ctx, args)
	}
}
