package session

import (
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// A heartbeat is how this process shows that it lives: numbered renewals, each with
// the moment before it was sent. All sessions of the process live by it.
type heartbeat struct {
	last  uint64        // number of the last renewal made
	sent  [256]renewal  // the last ones made; one that is older than these is not counted when it comes
	acked uint64        // number of the last renewal acknowledged
	since time.Duration // when that one was sent
	news  chan struct{} // closed, and made anew, at each acknowledgement

	extendFrom time.Duration // a renewal that was sent earlier extends no session: see ttlLease.renewedLocked
}

type renewal struct {
	number uint64
	at     time.Duration // by the trust clock, before it was sent
}

// ack notes that renewal k was applied and reports whether that is news.
func (p *heartbeat) ack(k uint64) bool {
	r := p.sent[k%uint64(len(p.sent))]
	if r.number != k || k <= p.acked {
		return false
	}
	p.acked, p.since = k, r.at
	close(p.news)
	p.news = make(chan struct{})
	return true
}

// renewLoop renews in each group when nothing else that was sent to it has done so for
// a while. Renewals stand outside the stream of batches: nothing delays them.
func (hr *Manager) renewLoop() {
	for {
		wait, due, parked := hr.nextRenewals()
		if parked {
			return
		}
		if len(due) == 1 && len(hr.groups) == 1 { // nothing else can become due, and another goroutine may wait for a processor
			due[0].renew()
			due = nil
		}
		for _, g := range due {
			hr.Goroutines.Go(g.renew)
		}
		if wait < 0 { // no session: nothing to renew
			select {
			case <-hr.wanted:
			case <-hr.Ctx.Done():
				return
			}
		} else if !hr.Sleep(wait, hr.wanted) {
			return
		}
	}
}

// nextRenewals returns the groups in which a renewal is due, and how long it is until
// the next one is: negative for never. The lease policy may need no loop for now.
func (hr *Manager) nextRenewals() (wait time.Duration, due []*Group, parked bool) {
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	if hr.policy.pauseRenewalsLocked() {
		return 0, nil, true
	}
	wait = -1
	for _, g := range hr.groups {
		if g.renewing != nil {
			continue // it says when it is done
		}
		shortest := g.shortestTTLLocked()
		if shortest == 0 {
			continue
		}
		left := g.heartbeat.since + hr.renewEvery(shortest) - hr.LeaseClock()
		if hr.backend.Reconnected(g.heartbeat.since) {
			left = 0
		}
		switch {
		case left <= 0:
			g.renewing = g.heartbeat.news
			due = append(due, g)
		case wait < 0 || left < wait:
			wait = left
		}
	}
	return wait, due, false
}

// shortestTTLLocked is that of the sessions that this process has in the group, and of the process itself if it is
// a client, which is to stay known. Env.Mu is held.
func (g *Group) shortestTTLLocked() (shortest time.Duration) {
	shortest = g.holder.processTTL
	for _, p := range g.sessions {
		if p.opened && p.state == sessionOpen && (shortest == 0 || p.ttl < shortest) {
			shortest = p.ttl
		}
	}
	return g.holder.policy.renewalTTLLocked(shortest)
}

// renew renews until the next acknowledgement.
func (g *Group) renew() {
	_ = g.deliver(g.renewing, g.holder.sending.retry, func() []byte {
		speaker, k := g.nextRenewal()
		return g.holder.encode(wire.Entry{Replica: speaker.Replica, Epoch: speaker.Epoch, Renewal: k})
	})
	g.holder.Mu.Lock()
	defer g.holder.Mu.Unlock()
	g.renewing = nil
	proc.Signal(g.holder.wanted)
}

// nextRenewal makes a renewal that is about to be sent. The moment counts from before it
// is sent: however long it takes to be applied, the leader counts from later.
func (g *Group) nextRenewal() (speaker sessions.ID, k uint64) {
	g.holder.Mu.Lock()
	defer g.holder.Mu.Unlock()
	return g.holder.self, g.nextRenewalLocked()
}

func (g *Group) nextRenewalLocked() (k uint64) {
	g.heartbeat.last++
	k = g.heartbeat.last
	g.heartbeat.sent[k%uint64(len(g.heartbeat.sent))] = renewal{k, g.holder.LeaseClock()}
	return k
}

// A Lease is how a process stands in a group, by the trust clock.
type Lease struct {
	Renewed     time.Duration // when the last acknowledged renewal was sent; 0 if there is none
	Acked       bool          // this incarnation has seen a renewal applied
	ShortestTTL time.Duration // of the process and its sessions
	TrustEnd    time.Duration // when that one ends unless it is renewed
}

// Lease returns the present lease.
func (g *Group) Lease() Lease {
	g.holder.Mu.Lock()
	defer g.holder.Mu.Unlock()
	h, ttl := &g.heartbeat, g.shortestTTLLocked()
	return Lease{Renewed: h.since, Acked: h.acked != 0, ShortestTTL: ttl, TrustEnd: h.since + g.holder.policy.durationLocked(ttl)}
}
