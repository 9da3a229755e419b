package session

import (
	"slices"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// maxDirect is how many commands a caller sends itself, at most.
const maxDirect = 2

// A directBatch is one that a caller of a client has sent itself, which saves two hand-overs. A sender takes it over if it
// has to be sent again. Env.Mu guards it.
type directBatch struct {
	batch *batch       // in flight; nil if there is none
	retry *clock.Timer // runs meanwhile
}

// sendsDirectLocked reports whether a caller may send what waits.
func (g *Group) sendsDirectLocked() bool {
	hr, s := g.holder, &g.proposer
	return hr.cfg.Push != nil && len(s.sent) == 0 && g.senders == 0 && len(s.urgent)+len(s.asks)+len(s.acquires) <= maxDirect &&
		hr.ErrLocked() == nil && g.IsReady()
}

// nextDirectLocked returns the entry that a caller is to send, or one without a batch. Senders get the rest.
func (g *Group) nextDirectLocked() (e wire.Entry) {
	hr := g.holder
	if hr.cfg.Push == nil { // senders were told already
		return e
	}
	if g.sendsDirectLocked() {
		if b := g.proposer.next(); b != nil {
			g.noteLocked(b)
			if g.direct.batch = b; g.direct.retry == nil {
				g.direct.retry = hr.Clock.AfterFunc(hr.cfg.RetryPause, g.retryDirect)
			} else {
				g.direct.retry.Reset(hr.cfg.RetryPause)
			}
			e = wire.Entry{Replica: b.speaker.Replica, Epoch: b.speaker.Epoch, Renewal: g.nextRenewalLocked(), Batch: b.number,
				Commands: b.commands, At: hr.Clock.Now().UnixMilli()}
		}
	}
	if !g.proposer.empty() {
		g.dispatchLocked()
	}
	return e
}

// windowLocked is how many senders may be at work.
func (g *Group) windowLocked() int {
	if g.direct.batch != nil {
		return limits.Window - 1
	}
	return limits.Window
}

// settledLocked is told of each batch that is known to have been applied.
func (g *Group) settledLocked(b *batch) {
	if hr := g.holder; hr.measures {
		hr.gate.Observe(hr.cfg.Lane, hr.Age()-b.made)
	}
	g.settleReadyLocked()
	if g.direct.batch != b {
		return
	}
	g.direct.batch = nil
	g.direct.retry.Stop()
	if !g.proposer.empty() {
		g.dispatchLocked()
	}
}

func (g *Group) retryDirect() {
	g.holder.Mu.Lock()
	defer g.holder.Mu.Unlock()
	g.retryDirectLocked()
}

// retryDirectLocked has a sender repeat the batch until it is applied.
func (g *Group) retryDirectLocked() {
	hr, b := g.holder, g.direct.batch
	if b == nil || hr.ErrLocked() != nil {
		return
	}
	g.direct.batch = nil
	g.direct.retry.Stop()
	b.tried, b.settled, b.commands = true, make(chan struct{}), slices.Clone(b.commands) // its caller may still read them
	g.senders++
	hr.Goroutines.Go(func() {
		if g.deliver(b.settled, func() []byte { return g.encodeBatch(b) }) == nil {
			hr.sendLoop(g)
		}
	})
}
