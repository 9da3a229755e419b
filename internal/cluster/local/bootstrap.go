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

// A new cluster may protect the same external stores as an earlier one, and those stores remember the earlier fencing
// tokens. The new tokens must therefore start above any that an earlier cluster can have granted, so the cluster is
// bootstrapped by restoring a backup that contains only a clock-derived token. That restore precedes the first grant in
// the log. Every incarnation (one run of a process) records itself with a Boot command before it requests anything, and
// the first to boot proposes the restore in the same entry.

// emptyOrigin describes the placeholder backup of a cluster that was bootstrapped without a real one. Its checksum
// is all zeros, and its restore has a single part (log entry).
var emptyOrigin = wire.Origin{Checksum: strings.Repeat("0", 64), PartsTotal: 1}

// Startup configures how an incarnation guards against another cluster that may have run at the same addresses. See
// docs/design/tokens-and-backup.md, "Another cluster at the same addresses".
type Startup struct {
	// ShouldInitTokenCounter makes the incarnation initialize the fencing token counter if the cluster is new.
	ShouldInitTokenCounter bool
	// Grace is the longest lease that another cluster is assumed to have granted.
	Grace time.Duration
	// GraceStart is the process uptime from which Grace counts. No earlier cluster can have renewed a lease after that
	// moment. GraceStart applies only if the cluster is new.
	GraceStart time.Duration
	// Probe is set for a replica that restarts with a list of peer addresses. If it is nil, the restart does not raise
	// the token counter.
	Probe *PeerProbe
}

// A PeerProbe holds the results so far of probing the listed peer addresses.
type PeerProbe struct {
	// memberReady is closed if another member of this cluster is ready: it has a quorum, has finished its own startup
	// and may grant locks. That shows that the cluster was not replaced while this replica was down.
	memberReady chan struct{}
	conflict    atomic.Bool // a replica of another cluster responded
}

// ProbePeers probes the listed addresses in the background, so that a dead address does not delay startup.
func (r *Replica) ProbePeers() *PeerProbe {
	p := &PeerProbe{memberReady: make(chan struct{})}
	r.Goroutines.Go(func() {
		onOtherCluster := func() { p.conflict.Store(true) }
		if r.Host().PeerReady(r.Ctx, onOtherCluster) { // blocks while it queries the addresses
			close(p.memberReady)
		}
	})
	return p
}

// A groupBooter proposes the Boot command of this incarnation in one Raft group.
type groupBooter struct {
	*Group
	local *Replica
}

// recordIncarnation records this incarnation in the log. If it is the first, it also initializes the cluster.
func (b groupBooter) recordIncarnation(s Startup) {
	boot := wire.Command{Op: wire.Boot}
	switch {
	case s.ShouldInitTokenCounter && b.isNewCluster():
		if b.awaitGrace(s.GraceStart + s.Grace) {
			part := &wire.RestorePart{Origin: emptyOrigin, Token: b.firstToken(b.local.Clock.Now())}
			b.Boot([]wire.Command{boot, {Op: wire.Restore, Extras: &wire.Extras{Part: part}}})
		}
	case s.Probe != nil && b.waitOutOtherCluster(s.Probe, s.Grace) && b.canAdvanceTokens():
		tokenFloor := b.local.tokenAt(b.local.Clock.Now())
		b.BootWithTokenFloor(tokenFloor) // boots, and raises the token counter to the floor
	case b.local.Err() == nil: // if the node has stopped, a check above may be incomplete, and a plain Boot is unsafe
		b.Boot([]wire.Command{boot})
	}
}

// awaitGrace waits until an earlier cluster's leases have expired and the clock has passed its tokens, which may be up
// to session.MaxTokenAhead ahead of the clock. end is the process uptime at which the leases expire. The wait ends early if
// another process boots, since that process has already waited. awaitGrace returns false if the node stops first.
func (b groupBooter) awaitGrace(end time.Duration) bool {
	replica := b.local
	if left := end - replica.Uptime(); left > 0 && replica.RecordGracePeriod(left) {
		replica.Log.Info("new cluster: locks are granted after a grace period", "ttl", left.Round(time.Millisecond))
	}
	for end = max(end, session.MaxTokenAhead); replica.Uptime() < end && !b.isBootstrapped(); {
		if !replica.Sleep(min(end-replica.Uptime().Truncate(time.Millisecond), replica.ElectionTimeout)) {
			return false
		}
	}
	return replica.Err() == nil
}

// RecordGracePeriod records the remaining grace period for Status to show. It reports whether this is the first such
// call.
func (r *Replica) RecordGracePeriod(left time.Duration) bool {
	return r.graceEnd.Swap(int64(r.Uptime()+left)) == 0
}

// GraceLeft returns how much longer the cluster waits for an earlier cluster's leases to expire, or 0.
func (r *Replica) GraceLeft() time.Duration {
	if r.Manager.IsReady() {
		return 0
	}
	return max(time.Duration(r.graceEnd.Load())-r.Uptime(), 0)
}

// waitOutOtherCluster handles the case that another cluster may have granted tokens since this replica stopped. A
// successful Barrier shows that this cluster has a quorum, so another cluster at the same addresses can commit nothing
// more. The method then waits until the clock has passed that cluster's tokens and, if the probe has actually found
// such a cluster, until its leases have expired. It returns true after that wait, and false if the node stops or if
// p.memberReady is closed, which rules out another cluster.
func (b groupBooter) waitOutOtherCluster(p *PeerProbe, grace time.Duration) (mustRaiseTokens bool) {
	replica := b.local
	// Sleep ends early if memberReady is closed, and returns false only if the node has stopped.
	if proc.IsClosed(p.memberReady) || b.Barrier(replica.Ctx) != nil || !replica.Sleep(session.MaxTokenAhead, p.memberReady) || proc.IsClosed(p.memberReady) {
		return false
	}
	if !p.conflict.Load() {
		return true
	}
	if replica.RecordGracePeriod(grace) {
		replica.Log.Warn("another cluster has run at these addresses: locks are granted after a grace period", "ttl", grace)
	}
	return replica.Sleep(grace)
}

// canAdvanceTokens reports whether the token counter can be raised to the clock. The clock must be plausible. The counter
// must also be nonzero: zero means that a restore is pending, and the command that raises the counter must not precede
// that restore in the log.
func (b groupBooter) canAdvanceTokens() (possible bool) {
	b.Machine.View(func(state lockfsm.View) { possible = !state.Token().IsZero() })
	return possible && b.local.Clock.Now().Before(plausibleClockRange[1])
}

// isNewCluster reports whether no incarnation of any process has booted in the group. The barrier rules out an entry
// that is committed but not yet applied here.
func (b groupBooter) isNewCluster() bool {
	return !b.isBootstrapped() && b.Barrier(b.local.Ctx) == nil && !b.isBootstrapped()
}

func (b groupBooter) isBootstrapped() (booted bool) {
	b.Machine.View(func(state lockfsm.View) {
		for range state.Registry().Processes() {
			booted = true
		}
	})
	return booted
}

// plausibleClockRange bounds a credible wall clock. An earlier time means that the clock was never set. At a later time
// a float64 cannot represent every microsecond, so stores that keep tokens as floats would confuse them.
var plausibleClockRange = [2]time.Time{time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC), time.Date(2255, 1, 1, 0, 0, 0, 0, time.UTC)}

// tokenAt returns this cluster's token for a time of the wall clock.
func (r *Replica) tokenAt(now time.Time) fencing.Token { return session.TokenAt(now.Add(-r.TokenLag)) }

// firstToken returns the token above which a new cluster's tokens start.
func (b groupBooter) firstToken(now time.Time) fencing.Token {
	token := min(b.local.tokenAt(now), limits.MaxRestoredToken)
	if now.Before(plausibleClockRange[0]) || now.After(plausibleClockRange[1]) {
		b.local.Log.Warn("the wall clock is wrong, and this new cluster derives its first token from that clock: stores reject its tokens "+
			"if they have accepted larger ones. Set the clock and bootstrap the cluster again", "clock", now, "token", token)
	}
	return token
}
