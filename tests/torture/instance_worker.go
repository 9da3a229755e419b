package main

import (
	"context"
	"encoding/json"
	"errors"
	"math/rand/v2"
	"os"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock"
)

// This file has what a worker does differently as one of the identical instances.

const (
	// Dozens of processes that share a core need longer timeouts than seven. The lease stays shorter than a round.
	instanceElectionTimeout = time.Second
	instanceTTL             = 5 * time.Second
	// restPerInstance is how long a caller rests between two calls, for each instance of the run. So the total load
	// does not grow with their number.
	restPerInstance = 60 * time.Millisecond
	// shutdownLimit is how long a graceful stop may take.
	shutdownLimit = 20 * time.Second
	// claimsReachBack is how old a claimed run can be. It is longer than the loss of a cluster lasts, so that the next
	// cluster is asked for runs that the last one gave out.
	claimsReachBack = time.Minute
)

// A listing is what the name server says. The director keeps it in a file.
type listing struct {
	Current []string // every instance from before it starts until it has ended, and perhaps some dead ones
	Harm    listHarm
	Harmed  []uint64 // the workers whose answers are harmed; nil for all
	Old     []string // Current when the harm began
}

// A listHarm is a way in which answers differ from the current list.
type listHarm string

const (
	listStale    listHarm = "stale"
	listFlapping listHarm = "flapping" // stale or current at random, as from several caches
	listFailing  listHarm = "failing"
	listEmpty    listHarm = "empty"
)

// answer returns what a worker's Discover gets.
func (l listing) answer(worker uint64) ([]string, error) {
	switch harmed := l.Harmed == nil || slices.Contains(l.Harmed, worker); {
	case !harmed:
	case l.Harm == listStale, l.Harm == listFlapping && rand.IntN(2) == 0:
		return l.Old, nil
	case l.Harm == listFailing:
		return nil, errors.New("the name server is down")
	case l.Harm == listEmpty:
		return nil, nil
	}
	return l.Current, nil
}

func (w *worker) discover(context.Context) ([]string, error) {
	data, err := os.ReadFile(w.cfg.List)
	if err != nil {
		return nil, err
	}
	var l listing
	if err := json.Unmarshal(data, &l); err != nil {
		return nil, err
	}
	return l.answer(w.cfg.ID)
}

// chooseDirectory gives most instances a temporary directory, and so a buffered log. That directory is below the one
// that the director empties. Every fourth instance keeps its Dir, and syncs its log.
func (w *worker) chooseDirectory(o *quorumlock.Options) error {
	if w.cfg.ID%4 == 0 {
		return nil
	}
	o.Dir = ""
	return errors.Join(os.MkdirAll(w.cfg.Dir, 0o700), os.Setenv("TMPDIR", w.cfg.Dir))
}

// rest pauses between two calls of an instance. Other workers do not rest.
func (w *worker) rest(ctx context.Context) {
	if w.cfg.Instances > 0 {
		pause(ctx, rand.N(2*time.Duration(w.cfg.Instances)*restPerInstance))
	}
}

// watchInstance reports each change of the instance's standing, as long as the process lives.
func (w *worker) watchInstance() {
	for ; ; time.Sleep(5 * watchReady) {
		status := w.node.Status()
		w.tellStanding(standing{Life: w.cfg.Life, Ready: status.Ready, Hosts: !status.Client, Cluster: status.ClusterID,
			Voters: status.Voters, Warnings: status.Warnings})
	}
}

// claimRuns claims the runs of a job that is planned for every second. Half of the claims are late.
func (w *worker) claimRuns(ctx context.Context) {
	for ctx.Err() == nil {
		planned := time.Now().Add(-time.Duration(rand.IntN(2)) * rand.N(claimsReachBack)).Truncate(time.Second)
		mine, err := w.node.ClaimTime(ctx, "job", planned)
		if mine {
			w.tell(report{What: reportRun, At: planned.Unix()})
		} else if err != nil && ctx.Err() == nil && !quorumlock.Retryable(err) {
			w.wrong("ClaimTime: %v", err)
		}
		pause(ctx, time.Second)
		w.rest(ctx)
	}
}

// shutDown stops the node gracefully and returns the exit status.
func (w *worker) shutDown() int {
	ctx, cancel := context.WithTimeout(context.Background(), shutdownLimit)
	defer cancel()
	if err := w.node.Shutdown(ctx); err != nil {
		w.tell(report{What: reportBroken, Text: err.Error()})
		return exitFailed
	}
	return exitOK
}
