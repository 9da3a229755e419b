package members

import (
	"context"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// timeouts holds an adaptive timeout for each kind of request that a Roster retries.
type timeouts struct{ read, change, promotion, admission raft.Timeout }

// promotionWakeups is how many times a replica waits for a CPU while it handshakes with the voters and commits its
// promotion.
const promotionWakeups = raft.HandshakeWakeups + raft.ReadWakeups

// attempt runs request once under the adaptive timeout t, and records the outcome in t. The timeout starts at base and
// is extended by waits scheduling delays if the process is starved of CPU.
func (ro *Roster) attempt(ctx context.Context, t *raft.Timeout, base time.Duration, waits int, request func(context.Context) error) error {
	timeout, start := t.Begin(base), ro.Uptime()
	timeout.Limit += ro.Scheduling.Slack(waits)
	ctx, cancel := ro.Clock.WithTimeout(ctx, timeout.Limit)
	defer cancel()
	err := request(ctx)
	timeout.End(ro.Uptime()-start, err == nil)
	return err
}

// tryMembership makes one attempt to read the membership.
func (g *memberGroup) tryMembership(ctx context.Context) (m raft.Membership, err error) {
	err = g.roster.attempt(ctx, &g.roster.timeouts.read, g.roster.ElectionTimeout, raft.ReadWakeups, func(ctx context.Context) (err error) {
		m, err = g.engine().Membership(ctx)
		return err
	})
	return m, err
}

// tryChange makes one attempt to change the membership. The change takes effect only if changeID still identifies the
// group's latest change (see raft.Membership.ConfigChangeID).
func (g *memberGroup) tryChange(ctx context.Context, changeID uint64, c raft.Change) error {
	ro := g.roster
	change := func(ctx context.Context) error { return g.engine().Change(ctx, changeID, c) }
	if c.Kind == raft.PromoteMember { // the preceding handshake takes an election timeout if a voter is down
		return ro.attempt(ctx, &ro.timeouts.promotion, 2*ro.ElectionTimeout, promotionWakeups, change)
	}
	return ro.attempt(ctx, &ro.timeouts.change, ro.ElectionTimeout, raft.ReadWakeups, change)
}
