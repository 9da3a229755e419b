package local

import (
	"strings"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// A cluster that is bootstrapped anew may have the stores of an earlier one, which have admitted its
// tokens. So its own begin above all that any cluster can have granted before: it is bootstrapped from
// a backup in which there is nothing but a token. That part stands in the log before the first
// grant, since each process begins its incarnation before it asks for anything, and the first to begin
// one says it in the same entry.

// bootstrappedEmpty is the origin of a cluster that was bootstrapped without a backup.
var bootstrappedEmpty = wire.Origin{Sum: strings.Repeat("0", 64), Total: 1}

// A Startup says how an incarnation guards against another cluster that may have run in the place of its own. The argument is in
// docs/design/tokens-and-backup.md, "Another cluster at the same addresses".
type Startup struct {
	// FirstToken has it give a new cluster its first token.
	FirstToken bool
	// Grace is the longest lease that another cluster is assumed to have given.
	Grace time.Duration
	// Since is the age of this process from which no former cluster has renewed a lease, if its own is new.
	Since time.Duration
	// Survey is that of a replica that restarts with a list of addresses. Without one, the token counter is left alone.
	Survey *Survey
}

// A Survey is what the listed addresses have answered so far.
type Survey struct {
	ready chan struct{} // closed if a member is ready, so that the cluster cannot have been replaced since this replica stopped
	rival atomic.Bool   // another cluster runs at them
}

// SurveyPeers asks the listed addresses in the background, so that a dead one delays no start.
func (ls *Replica) SurveyPeers() *Survey {
	s := &Survey{ready: make(chan struct{})}
	ls.Goroutines.Go(func() {
		if ls.Host().PeerReady(ls.Ctx, func() { s.rival.Store(true) }) {
			close(s.ready)
		}
	})
	return s
}

// A bootstrap boots this incarnation in one group.
type bootstrap struct {
	*Group
	local *Replica
}

// begin begins this incarnation in the log, and the cluster with it if nobody has begun one before.
func (g bootstrap) begin(s Startup) {
	boot := wire.Command{Op: wire.Boot}
	switch {
	case s.FirstToken && g.bootstraps():
		if g.awaitGrace(s.Since + s.Grace) {
			part := &wire.RestorePart{Origin: bootstrappedEmpty, Token: g.firstToken(g.local.Clock.Now())}
			g.Boot([]wire.Command{boot, {Op: wire.Restore, Extras: &wire.Extras{Part: part}}})
		}
	case s.Survey != nil && g.outwait(s.Survey, s.Grace) && g.canAdvance():
		g.BootAbove(session.TokenAt(g.local.Clock.Now()))
	case g.local.Err() == nil: // a question above may have had no answer, and then a bare Boot is not safe
		g.Boot([]wire.Command{boot})
	}
}

// awaitGrace waits until a former cluster's leases have expired, and the clock has passed its tokens. The first incarnation in
// the log proves both, since it has waited itself. It reports false if the node ends first.
func (g bootstrap) awaitGrace(end time.Duration) bool {
	ls := g.local
	if left := end - ls.Age(); left > 0 && ls.AnnounceGrace(left) {
		ls.Log.Info("new cluster: locks are granted after a grace period", "ttl", left.Round(time.Millisecond))
	}
	for end = max(end, session.TokenLead); ls.Age() < end && !g.bootstrapped(); {
		if !ls.Sleep(min(end-ls.Age().Truncate(time.Millisecond), ls.ElectionTimeout)) {
			return false
		}
	}
	return ls.Err() == nil
}

// AnnounceGrace has Status count a grace period down, and reports whether it is the first.
func (ls *Replica) AnnounceGrace(left time.Duration) bool {
	return ls.graceEnd.Swap(int64(ls.Age()+left)) == 0
}

// GraceLeft returns for how long the cluster still waits for the leases of a former one, or 0.
func (ls *Replica) GraceLeft() time.Duration {
	if ls.Manager.IsReady() {
		return 0
	}
	return max(time.Duration(ls.graceEnd.Load())-ls.Age(), 0)
}

// outwait reports whether another cluster may have granted tokens since this replica stopped. If so, that cluster has lost
// its quorum, and the clock has passed its tokens. If the survey has found it, its leases have expired too.
func (g bootstrap) outwait(s *Survey, grace time.Duration) bool {
	ls := g.local
	if proc.IsClosed(s.ready) || g.Barrier(ls.Ctx) != nil || !ls.Sleep(session.TokenLead, s.ready) || proc.IsClosed(s.ready) {
		return false
	}
	if !s.rival.Load() {
		return true
	}
	if ls.AnnounceGrace(grace) {
		ls.Log.Warn("another cluster has run at these addresses: locks are granted after a grace period", "ttl", grace)
	}
	return ls.Sleep(grace)
}

// canAdvance reports whether the token counter can be raised to the clock.
func (g bootstrap) canAdvance() (possible bool) {
	g.Machine.View(func(state lockfsm.View) { // without a token, a backup has yet to be restored, which any batch would prevent
		possible = state.Level() >= wire.AdvanceLevel && !state.Token().IsZero()
	})
	return possible && g.local.Clock.Now().Before(saneClock[1])
}

// bootstraps reports whether no incarnation of any process has booted in the group. The barrier rules out an entry that is
// committed but not applied here yet.
func (g bootstrap) bootstraps() bool {
	return !g.bootstrapped() && g.Barrier(g.local.Ctx) == nil && !g.bootstrapped()
}

func (g bootstrap) bootstrapped() (begun bool) {
	g.Machine.View(func(state lockfsm.View) {
		for range state.Registry().Processes() {
			begun = true
		}
	})
	return begun
}

// saneClock bounds what a wall clock can show: before, it was never set; after, a float64 does
// not hold each microsecond, and stores that keep tokens as one would confuse them.
var saneClock = [2]time.Time{time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC), time.Date(2255, 1, 1, 0, 0, 0, 0, time.UTC)}

// firstToken returns the token above which those of a new cluster begin.
func (g bootstrap) firstToken(now time.Time) fencing.Token {
	token := min(session.TokenAt(now), limits.MaxRestoredToken)
	if now.Before(saneClock[0]) || now.After(saneClock[1]) {
		g.local.Log.Warn("the wall clock is wrong, and the tokens of this new cluster begin at its time: stores refuse them "+
			"if they have admitted larger ones. Set the clock and bootstrap the cluster again", "clock", now, "token", token)
	}
	return token
}
