package main

import (
	"context"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
)

// startJobs runs a scheduled job and an election.
func startJobs(node *quorumlock.Node) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		election.Cron(ctx, node, "job", election.Every(200*time.Millisecond), func(context.Context, time.Time, fencing.Token) error {
			time.Sleep(time.Millisecond) // a run without a duration has no series
			return nil
		})
	})
	running.Go(func() {
		election.Run(ctx, node, "election", func(ctx context.Context, _ *election.Term) error {
			<-ctx.Done()
			return nil
		})
	})
	await(func() bool {
		stats := node.Stats()
		job := stats.Jobs["job"]
		return stats.Elections["election"].Leading && !job.LastSuccess.IsZero() && !job.Due.IsZero() && job.LastDuration > 0
	})
	return func() {
		cancel()
		running.Wait()
		check(node.Admin().ForgetJob(context.Background(), "job"))
	}
}
