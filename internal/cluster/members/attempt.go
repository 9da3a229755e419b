package members

import (
	"context"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// timeouts are those of the requests that a Roster retries.
type timeouts struct{ read, change, promotion, admission raft.Timeout }

// promotionWaits is how often a replica waits for a processor while it greets the voters and commits its promotion.
const promotionWaits = raft.GreetWaits + raft.ReadWaits

// attempt runs request once. Its timeout starts at base, plus so many scheduling delays.
func (ro *Roster) attempt(ctx context.Context, t *raft.Timeout, base time.Duration, waits int, request func(context.Context) error) error {
	try, begun := t.Begin(base), ro.Age()
	try.Limit += ro.Scheduling.Allowance(waits)
	ctx, cancel := ro.Clock.WithTimeout(ctx, try.Limit)
	defer cancel()
	err := request(ctx)
	try.End(ro.Age()-begun, err == nil)
	return err
}

// tryMembership makes one attempt to read the membership.
func (g *memberGroup) tryMembership(ctx context.Context) (m raft.Membership, err error) {
	err = g.roster.attempt(ctx, &g.roster.timeouts.read, g.roster.ElectionTimeout, raft.ReadWaits, func(ctx context.Context) (err error) {
		m, err = g.engine().Membership(ctx)
		return err
	})
	return m, err
}

// tryChange makes one attempt to change the membership.
func (g *memberGroup) tryChange(ctx context.Context, at uint64, c raft.Change) error {
	ro := g.roster
	change := func(ctx context.Context) error { return g.engine().Change(ctx, at, c) }
	if c.Kind == raft.PromoteMember { // the greeting that precedes it takes an election timeout if a voter is down
		return ro.attempt(ctx, &ro.timeouts.promotion, 2*ro.ElectionTimeout, promotionWaits, change)
	}
	return ro.attempt(ctx, &ro.timeouts.change, ro.ElectionTimeout, raft.ReadWaits, change)
}
