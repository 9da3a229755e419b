package node

import (
	"context"
	"errors"
	"sync"

	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// A credentialsCheck stops a rolling update that would cut a running process off from its cluster. It fails while a peer
// refuses this process and is in contact with the others. See docs/design/network.md.
type credentialsCheck struct {
	env *proc.Env
	// findRefuser returns the name of such a peer and the error of the connection to it, or a nil error.
	findRefuser func(context.Context) (name string, err error)
	onResult    func(isRefused bool) // called after each search

	mu        sync.Mutex
	searching chan struct{} // closed when the first search of run ends; nil unless run is running
	refusal   error         // the result of the last search
	hasPassed bool          // final, so that only the later of two processes fails
}

var errCheckPending = errors.New("starting: checking that the running processes accept the credentials of this one")

// await returns nil once a search has found no refusal. The node must be ready. A search outlives ctx, so a probe with
// a short timeout passes at a later attempt.
func (c *credentialsCheck) await(ctx context.Context) error {
	for { // a search that began before the node was ready does not count
		searching, refusal := c.start(true /* isReady */)
		if searching == nil || refusal != nil {
			return refusal
		}
		select {
		case <-searching:
		case <-c.env.Ctx.Done():
			return errCheckPending
		case <-ctx.Done():
			return errCheckPending
		}
	}
}

// start starts to search, unless that is under way or the check has passed. It returns c.searching and c.refusal.
func (c *credentialsCheck) start(isReady bool) (searching <-chan struct{}, refusal error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.searching == nil && !c.hasPassed {
		c.searching = make(chan struct{})
		c.env.Go(func() { c.run(isReady) })
	}
	return c.searching, c.refusal
}

// run searches until no peer refuses. It does not wait for the next probe, which may never come.
func (c *credentialsCheck) run(isReady bool) {
	for {
		name, err := c.findRefuser(c.env.Ctx)
		c.onResult(err != nil)
		c.record(name, err, isReady)
		if err == nil || !c.env.Sleep(peer.BaseTimeout(c.env.ElectionTimeout)) {
			return
		}
		isReady = false // it may have changed, and the next probe tells
	}
}

func (c *credentialsCheck) record(name string, err error, wasReady bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !proc.IsClosed(c.searching) {
		close(c.searching)
	}
	if err != nil {
		c.refusal = errors.New(health.DescribeRefuser(name, err))
		return
	}
	c.refusal = nil
	c.searching = nil
	c.hasPassed = wasReady // a node that is not ready may not know its peers yet
}
