package node

import (
	"context"
	"crypto/rand"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/client"
	"github.com/quorumlock/quorumlock/internal/cluster/backup"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/session"
)

const (
	// maxClientKeys is for how many of its clusters an instance corrects what a directory says of it.
	maxClientKeys = 16
	// holdsPerCall keeps a forwarded call small.
	holdsPerCall = 32
)

// formerHolds reports the holds that an instance had in earlier clusters to a founding, and ends their lock delays in
// the new cluster. It also ends the holds of earlier processes.
type formerHolds struct {
	client     *client.InstanceClient
	operator   forwardingOperator
	guarantees *session.Guarantees
	process    string // a random ID

	mu    sync.Mutex
	keys  []string          // by which those clusters knew the client, oldest first
	ended map[string]string // the holds whose lock delays are still to be ended: see backup.EndDelays

	predecessors []string // the client keys of earlier processes whose sessions are still to be ended, oldest first
}

func newFormerHolds(cl *client.InstanceClient, operator forwardingOperator, grace time.Duration) *formerHolds {
	return &formerHolds{
		client: cl, operator: operator, process: rand.Text(), ended: make(map[string]string),
		guarantees: cl.Manager.TrackGuarantees(min(grace, cl.Manager.Discovery.MinGrace())), // the founder's SessionTTL may be shorter
	}
}

// abandonCluster implements discovery.Client.OnClusterAbandoned.
func (f *formerHolds) abandonCluster() {
	f.client.ExpireSessions()
	f.mu.Lock()
	defer f.mu.Unlock()
	if key := backup.ProcessOfKey(f.client.Key()); !slices.Contains(f.keys, key) {
		f.keys = append(f.keys[max(len(f.keys)+1-maxClientKeys, 0):], key)
	}
}

// report implements discovery.Client.Holds.
func (f *formerHolds) report(grace time.Duration) (processes []string, holds backup.Holds) {
	for _, g := range f.guarantees.Report(grace) {
		for _, name := range g.Names {
			holds.Add(backup.HoldID(f.process, g.Seq), name, g.For)
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return append(slices.Clone(f.keys), f.process), holds
}

// run ends the lock delay of each hold when its guarantee ends, until the node stops.
func (f *formerHolds) run() {
	m := f.client.Manager
	for {
		select {
		case <-f.guarantees.Ended():
		case <-m.Ctx.Done():
			return
		}
		if !f.retry(f.endDelays) {
			return
		}
	}
}

// retry repeats a call to the leader until it succeeds. It returns false if the node stops first.
func (f *formerHolds) retry(call func(ctx context.Context, timeout time.Duration) error) bool {
	m := f.client.Manager
	delays := backoff.Exponential{Min: backoff.DefaultMin, Max: m.ElectionTimeout / 2}
	for timeouts := f.timeouts(); ; {
		err := call(m.Ctx, timeouts.Next())
		if err == nil {
			return true
		}
		if !m.Sleep(delays.Next()) {
			return false
		}
	}
}

// shutdown releases the former holds, and makes one attempt to tell the cluster. If that fails, their delays run out.
func (f *formerHolds) shutdown(ctx context.Context) {
	f.guarantees.ReleaseAll()
	_ = f.endDelays(ctx, f.timeouts().Min)
}

// timeouts returns the limits of successive calls to a leader that may have gone silent.
func (f *formerHolds) timeouts() backoff.Exponential {
	unit := peer.BaseTimeout(f.client.Manager.ElectionTimeout)
	return backoff.Exponential{Min: 2 * unit, Max: 30 * unit}
}

// endDelays tells the leader of all guarantees that have ended.
func (f *formerHolds) endDelays(ctx context.Context, timeout time.Duration) error {
	for holds := f.nextEnded(nil); len(holds) > 0; holds = f.nextEnded(holds) {
		if err := f.callLeader(ctx, timeout, forwardedCall{Method: methodEndDelays, Holds: holds}); err != nil {
			return err
		}
	}
	return nil
}

func (f *formerHolds) callLeader(ctx context.Context, timeout time.Duration, c forwardedCall) error {
	ctx, cancel := f.client.Manager.Clock.WithTimeout(ctx, timeout)
	defer cancel()
	return f.operator.forward(ctx, c, io.Discard)
}

// nextEnded forgets the holds that are done, and returns those for the next call.
func (f *formerHolds) nextEnded(done map[string]string) map[string]string {
	f.mu.Lock()
	defer f.mu.Unlock()
	for id := range done {
		delete(f.ended, id)
	}
	for _, g := range f.guarantees.TakeEnded() {
		f.ended[backup.HoldID(f.process, g.Seq)] = g.Names[0]
	}
	next := make(map[string]string)
	for id, name := range f.ended {
		if next[id] = name; len(next) == holdsPerCall {
			break
		}
	}
	return next
}
