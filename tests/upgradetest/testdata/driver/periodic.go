package main

// The API since d59d7776. Earlier releases are built without this file.

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/tests/upgradetest/protocol"
)

// periodic is the call of election.Cron that StartJob has begun.
var periodic struct {
	stop func() error

	mu   sync.Mutex
	runs []int64
}

// StartJob calls election.Cron in the background, for a job that runs twice a second.
func (d *Driver) StartJob(name string, _ *protocol.None) error {
	ctx, cancel := context.WithCancel(ctx)
	result := make(chan error, 1)
	periodic.stop = func() error {
		cancel()
		return <-result
	}
	go func() {
		result <- election.Cron(ctx, d.node, name, election.Every(time.Second/2), func(_ context.Context, planned time.Time, _ fencing.Token) error {
			periodic.mu.Lock()
			defer periodic.mu.Unlock()
			periodic.runs = append(periodic.runs, planned.UnixMilli())
			return nil
		})
	}()
	return nil
}

// JobRuns returns the planned times of the runs that this process has made since StartJob.
func (d *Driver) JobRuns(_ protocol.None, runs *[]int64) error {
	periodic.mu.Lock()
	defer periodic.mu.Unlock()
	*runs = slices.Clone(periodic.runs)
	return nil
}

func (d *Driver) StopJob(protocol.None, *protocol.None) error {
	if err := periodic.stop(); !errors.Is(err, context.Canceled) {
		return err
	}
	return nil
}
