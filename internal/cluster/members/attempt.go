package members

import (
	"context"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// retryTimeouts holds an adaptive timeout for each kind of request that a Roster retries.
type retryTimeouts struct {
	read      raft.Timeout // reading the membership
	change    raft.Timeout // adding or removing a member
	promotion raft.Timeout // making this replica a voter
	admission raft.Timeout // handling another replica's request to join
}

// wakeupsPerPromotion estimates the goroutine wakeups in a promotion, which is a handshake with the voters and then a
// commit. Each wakeup can cost one scheduling delay. A commit counts like a read, since both are a round trip to a
// quorum.
const wakeupsPerPromotion = raft.GoroutineWakeupsPerHandshake + raft.GoroutineWakeupsPerRead

// tryWithAdaptiveTimeout runs request once, and records the outcome in adaptive. The timeout starts at base. If the
// process is starved of CPU, it is extended by one scheduling delay for each of the request's wakeups.
func (ro *Roster) tryWithAdaptiveTimeout(ctx context.Context, adaptive *raft.Timeout, base time.Duration, wakeups int, request func(context.Context) error) error {
	attempt, start := adaptive.Begin(base), ro.Uptime()
	attempt.TimeLimit += ro.Scheduling.Slack(wakeups)
	ctx, cancel := ro.Clock.WithTimeout(ctx, attempt.TimeLimit)
	defer cancel()
	err := request(ctx)
	attempt.End(ro.Uptime()-start, err == nil)
	return err
}

// tryReadMembership makes one attempt to read the membership.
func (g *memberGroup) tryReadMembership(ctx context.Context) (m raft.Membership, err error) {
	err = g.roster.tryWithAdaptiveTimeout(ctx, &g.roster.timeouts.read, g.roster.ElectionTimeout, raft.GoroutineWakeupsPerRead, func(ctx context.Context) (err error) {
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
	if c.Kind == raft.PromoteMember { // Change first handshakes with the voters, which takes an election timeout if one is down
		return ro.tryWithAdaptiveTimeout(ctx, &ro.timeouts.promotion, 2*ro.ElectionTimeout, wakeupsPerPromotion, change)
	}
	return ro.tryWithAdaptiveTimeout(ctx, &ro.timeouts.change, ro.ElectionTimeout, raft.GoroutineWakeupsPerRead, change)
}
