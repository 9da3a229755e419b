//go:build unix

package upgradetest

import (
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/tests/upgradetest/protocol"
)

// A grant is a hold, and a time throughout which its process relied on it. All times are by the test's clock.
type grant struct {
	token       uint64
	by          *process
	from, until time.Time
}

// callers compete for a few names from several processes, and record their grants.
type callers struct {
	t       *testing.T
	running sync.WaitGroup
	stopped atomic.Bool

	mu     sync.Mutex
	grants map[string][]grant
}

func newCallers(t *testing.T) *callers { return &callers{t: t, grants: make(map[string][]grant)} }

// start runs a caller for each name, until the process is stopped.
func (c *callers) start(p *process, names ...string) {
	var own sync.WaitGroup
	for _, name := range names {
		own.Go(func() {
			for !c.stopped.Load() {
				err := c.lockOnce(p, name)
				if p.stopping.Load() {
					return
				}
				// A fast lock may be lost with the replica that granted it, and there is none below its feature level.
				if err != nil && !strings.HasPrefix(name, quorumlock.FastPrefix) {
					c.t.Error(err)
					return
				}
				testenv.Breathe()
			}
		})
	}
	c.running.Go(own.Wait)
	c.t.Cleanup(func() {
		p.kill()
		own.Wait()
	})
}

func (c *callers) lockOnce(p *process, name string) error {
	var hold protocol.Hold
	if err := p.call("Acquire", protocol.Request{Name: name}, &hold); err != nil {
		return err
	}
	g := grant{token: hold.Token, by: p, from: time.Now()}
	testenv.Breathe()
	g.until = time.Now()
	err := p.call("Remaining", hold, nil)
	if err == nil {
		c.mu.Lock()
		c.grants[name] = append(c.grants[name], g)
		c.mu.Unlock()
	}
	return errors.Join(err, p.call("Release", hold, nil))
}

// awaitProgress waits until the process was granted each name a few times since a moment.
func (c *callers) awaitProgress(since time.Time, p *process, names ...string) {
	c.t.Helper()
	for _, name := range names {
		testenv.Eventually(c.t, p.name+" is granted "+name, func() bool {
			require.False(c.t, c.t.Failed(), "a caller has failed")
			c.mu.Lock()
			defer c.mu.Unlock()
			n := 0
			for _, g := range c.grants[name] {
				if g.by == p && g.from.After(since) {
					n++
				}
			}
			return n >= 5
		})
	}
}

// audit stops the callers, and checks that no holds of a name overlapped and that its tokens grew.
func (c *callers) audit() {
	c.t.Helper()
	c.stopped.Store(true)
	c.running.Wait()
	for name, grants := range c.grants {
		slices.SortFunc(grants, func(a, b grant) int { return a.from.Compare(b.from) })
		for i, next := range grants[1:] {
			last := grants[i]
			require.True(c.t, next.from.After(last.until), "%s: held by %s and %s at once", name, last.by.name, next.by.name)
			require.Greater(c.t, next.token, last.token, "%s: granted to %s after %s", name, next.by.name, last.by.name)
		}
		c.t.Logf("%s: %d grants", name, len(grants))
	}
}
