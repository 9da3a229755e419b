package simulation

import (
	"context"
	"errors"
	"sync"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
)

// idleThroughOutage cuts a client off for so long that its clients of slots are retired. Neither a fast Watch nor the session of a
// former fast hold may then report that the node is closed.
func (w *world) idleThroughOutage(e Event, d dice, p *process) {
	l := read(w, &p.life)
	if l == nil {
		return
	}
	check := func(what string, err error) {
		if errors.Is(err, quorumlock.ErrClosed) {
			w.surprise("%s is open, and %s: %v", l.Name, what, err)
		}
	}
	ctx, cancel := context.WithTimeout(l.ctx, e.For+4*w.TTL)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel()
	watching.Go(func() {
		for _, err := range l.node.Watch(ctx, quorumlock.FastPrefix) {
			check("its Watch ended", err)
		}
	})
	const name = quorumlock.FastPrefix + "idle" // nobody else asks for it
	h, err := l.node.Acquire(ctx, name)
	if err != nil || h.Release(ctx) != nil {
		return
	}
	pause(ctx, d.upTo(w.Election))
	f := w.begin(longOutage, p.name, "")
	l.client.way.SetFaults(lab.Faults{Drop: [2]bool{true, true}})
	pause(ctx, e.For)
	l.client.way.SetFaults(lab.Faults{})
	w.finish(f, w.longestTTL()+w.aftermath())
	if h, err = h.Session().Acquire(ctx, name); err == nil {
		err = h.Release(ctx)
	}
	check("the session of a fast hold refuses", err)
}
