package main

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
)

// This file is the part to copy. Every instance runs it, and none knows whether it votes.

// serve runs an instance until ctx ends. In Kubernetes, one option is enough:
//
//	quorumlock.Options{Discover: quorumlock.DNS("app-peers:7000")}
//
// Here the instances share a machine, so each is also given its address, a directory and a display name.
func (in *instance) serve(ctx context.Context) error {
	node, err := quorumlock.Open(quorumlock.Options{
		Discover: in.discover,
		Address:  in.Address,
		Dir:      in.Dir,
		Owner:    in.Address,
		Logger:   in.log,
	})
	if err != nil {
		return err
	}
	jobs := []func(context.Context, *quorumlock.Node) error{in.export, in.bill, in.keepInbox, in.reportStatus}
	errs := make([]error, len(jobs))
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var running sync.WaitGroup
	for i, job := range jobs {
		running.Go(func() {
			if err := job(ctx, node); ctx.Err() == nil {
				errs[i] = err
				stop()
			}
		})
	}
	running.Wait()

	deadline, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	return errors.Join(append(errs, node.Shutdown(deadline))...)
}

// export is a singleton: it runs on one instance at a time.
func (in *instance) export(ctx context.Context, node *quorumlock.Node) error {
	return election.Run(ctx, node, exporter, func(ctx context.Context, term *election.Term) error {
		return in.keepWriting(ctx, exporter, term.Token(), 50*time.Millisecond)
	}, election.PreferNewest())
}

// bill is a cron job: every instance comes to each planned time, and at most one runs it.
func (in *instance) bill(ctx context.Context, node *quorumlock.Node) error {
	return election.Cron(ctx, node, "billing", election.Every(time.Second), func(_ context.Context, planned time.Time, _ fencing.Token) error {
		in.tell(report{Ran: planned})
		return nil
	})
}

// keepInbox holds a lock that no other instance wants, and takes it again if it is lost.
func (in *instance) keepInbox(ctx context.Context, node *quorumlock.Node) error {
	name := inbox(in.ID)
	for {
		err := node.Do(ctx, name, func(ctx context.Context, token fencing.Token) error {
			return in.keepWriting(ctx, name, token, 250*time.Millisecond)
		})
		if !sleep(ctx, 100*time.Millisecond) {
			return ctx.Err()
		}
		in.log.Warn("the inbox was lost or failed", "error", err)
	}
}

// keepWriting writes until ctx ends. Each write carries the token, so the store can refuse a former holder.
func (in *instance) keepWriting(ctx context.Context, name string, token fencing.Token, interval time.Duration) error {
	for {
		if err := in.write(ctx, name, token); err != nil {
			return err
		}
		if !sleep(ctx, interval) {
			return ctx.Err()
		}
	}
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
