package main

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
)

// Every pod runs these jobs. None passes the error of its work to app.Serve: that would end the process, then the next
// one that gets the same work, and soon the quorum.

// export is a singleton: it runs in one pod at a time. It passes to the newest pod, which a rolling update will not stop again.
// An operator can move it with "quorumlock yield".
func export(ctx context.Context, node *quorumlock.Node) error {
	return election.Run(ctx, node, "exporter", func(ctx context.Context, term *election.Term) error {
		slog.Info("the exporter starts", "token", uint64(term.Token()))
		defer slog.Info("the exporter stops", "token", uint64(term.Token()))
		<-ctx.Done() // an application would export until then, and send the token with each write
		return nil
	}, election.PreferNewest(), election.Yield(nil))
}

// report is a scheduled job: every pod has the schedule, and at most one of them gets each run.
//
// Most jobs should use election.Cron, which makes up only the latest missed run. This one makes up all of the last 20 s.
// A claim rules out all earlier runs. So each pod claims them in order, and begins with those that a restart may have missed.
func report(ctx context.Context, node *quorumlock.Node) error {
	const period, maxDelay = time.Second, 20 * time.Second
	for planned := (time.Time{}); ; planned = planned.Add(period) {
		if time.Since(planned) > maxDelay {
			planned = time.Now().Add(-maxDelay).Truncate(period)
		}
		if !sleep(ctx, time.Until(planned)) {
			return nil
		}
		switch claimed, err := node.ClaimTime(ctx, "report", planned); {
		case claimed:
			slog.Info("the report runs", "planned", planned)
		case err != nil && ctx.Err() == nil:
			slog.Warn("the report could not be claimed", "planned", planned, "error", err)
		}
	}
}

// pay works on invoices, each of them in one pod at a time.
func pay(ctx context.Context, node *quorumlock.Node) error {
	for sleep(ctx, time.Second) {
		invoice := fmt.Sprintf("invoice/%d", rand.IntN(100))
		err := node.Do(ctx, invoice, func(ctx context.Context, _ fencing.Token) error {
			sleep(ctx, time.Second) // an application would pay it, and send the token with the write
			return nil
		})
		if err != nil && ctx.Err() == nil {
			slog.Warn("an invoice was not paid", "invoice", invoice, "error", err)
		}
	}
	return nil
}

// sleep reports whether d has passed before ctx ended.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}
