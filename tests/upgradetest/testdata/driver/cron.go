package main

// The API since 21f55865. Earlier releases are built without this file.

import (
	"context"
	"errors"
	"time"

	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/tests/upgradetest/protocol"
)

// maxAttempts is set by attempts.go, which is left out for releases without election.MaxAttempts.
var maxAttempts func(int) election.Option

// A timeList is a schedule of sorted times, in Unix milliseconds.
type timeList []int64

func (l timeList) Next(t time.Time) time.Time {
	for _, planned := range l {
		if planned > t.UnixMilli() {
			return time.UnixMilli(planned)
		}
	}
	return time.Time{}
}

// Cron runs a job until its schedule ends, and returns the planned times of the runs that this process has made.
func (d *Driver) Cron(job protocol.CronJob, runs *[]int64) error {
	var options []election.Option
	if job.AtLeastOnce {
		options = append(options, election.AtLeastOnce())
	}
	if job.MaxAttempts > 0 {
		options = append(options, maxAttempts(job.MaxAttempts))
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	err := election.Cron(ctx, d.node, job.Name, timeList(job.Times), func(_ context.Context, planned time.Time, _ fencing.Token) error {
		*runs = append(*runs, planned.UnixMilli())
		if job.Fails {
			stop()
			return errors.New("the test wants this run to fail")
		}
		return nil
	}, options...)
	if errors.Is(err, context.Canceled) {
		return nil
	}
	return err
}
