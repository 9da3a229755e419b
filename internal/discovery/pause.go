package discovery

import (
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/timing"
	"github.com/quorumlock/quorumlock/internal/link"
)

var (
	errIsolated = errors.New("this instance has the only vote, and serves no locks until it reaches another instance or finds itself in the discovery list")
	errPaused   = errors.New("this process was paused, and serves no locks until it knows that no new cluster has replaced its own")
)

// A pauseGuard keeps a hosted replica from serving after a pause of the process that was long enough for a founding. It
// also stops an only voter that is isolated.
type pauseGuard struct {
	servesUntil atomic.Int64 // on the lease clock, which also counts while the machine is suspended

	// Instance.mu guards the fields below.
	checkedAt time.Duration // on the lease clock
	resumedAt time.Duration // the uptime at which a pause was noticed; 0 once the cluster is confirmed
	isolated  bool
}

// blocks reports whether the guard has found a reason not to serve.
func (p *pauseGuard) blocks() bool { return p.resumedAt != 0 || p.isolated }

// MayServe reports whether the hosted replica may serve clients. It is false from the first moment after a long pause.
func (in *Instance) MayServe() bool { return int64(in.LeaseClock()) < in.pause.servesUntil.Load() }

// checkPauseLocked lets the hosted replica serve for a little less than the shortest grace period, unless the process
// was paused for that long and has not ruled out a successor yet.
func (in *Instance) checkPauseLocked() {
	p := &in.pause
	now := in.LeaseClock()
	limit := in.times.MaxPause
	if now-p.checkedAt >= limit {
		p.resumedAt = in.Uptime()
		in.absentAt = in.Uptime()
		in.list.MayBeBehind = true
	}
	if p.isolated && in.list.Err == nil { // a list that has only failed must not block it once it reaches its members
		p.resumedAt = in.Uptime()
	}
	p.checkedAt = now
	p.isolated = in.isIsolatedLocked()
	if p.isolated {
		p.servesUntil.Store(0)
	} else if p.resumedAt == 0 || in.hosted == nil || in.hasNoSuccessorLocked(p.resumedAt) {
		p.resumedAt = 0
		p.servesUntil.Store(int64(now + limit))
	}
}

func (in *Instance) hasOnlyVoteLocked() bool {
	h := in.hosted
	c := in.following.cluster
	hostsReplica := h != nil && h.cluster.Is(c)
	return hostsReplica && in.numVoters.Load() == 1 && c.Voters()[h.id] == in.address
}

// isIsolatedLocked reports whether this instance has the only vote, reaches no other, and may have been dropped from the
// list. It keeps its quorum then, while the others may found a cluster.
func (in *Instance) isIsolatedLocked() bool {
	if in.cfg.Engine.Join || !in.hasOnlyVoteLocked() {
		return false
	}
	l := in.list
	listsOthers := len(l.Addresses) > 1
	isDropped := !l.Has(in.address) && l.AskedAt >= timing.MaxAnswerAge // an earlier answer may be from before its start
	isUnknown := listsOthers && l.Err != nil && in.Uptime()-l.AskedAt >= timing.MaxAnswerAge
	isDisconnected := listsOthers && in.hasLostIP // Docker delists such a container at once
	// Two caches may disagree, so an answer that names it again can be the older one.
	mayBeStale := listsOthers && in.pause.isolated && l.AskedAt-in.absentAt < timing.MaxAnswerAge
	mayBeUnlisted := isDropped || isUnknown || isDisconnected || mayBeStale
	return mayBeUnlisted && !in.reachesAnotherLocked()
}

// reachesAnotherLocked reports whether a listed instance or a member responds, and follows no other cluster.
func (in *Instance) reachesAnotherLocked() bool {
	for _, address := range slices.Concat(in.list.Addresses, in.sightings.Addresses()) {
		if address == in.address {
			continue
		}
		if r := in.reportFromLocked(address); r != nil && !r.FollowsOtherThan(in.following.cluster) {
			return true
		}
	}
	return false
}

// hasNoSuccessorLocked reports whether the list was read and each of its addresses tried after the given uptime, without
// finding a listed rival.
func (in *Instance) hasNoSuccessorLocked(since time.Duration) bool {
	wasRead := in.list.AskedAt >= since
	lastAnswerSuffices := in.cfg.Engine.Join && in.list.Err != nil // with Join, only an operator starts a successor
	if !wasRead && !lastAnswerSuffices {
		return false
	}
	for _, address := range in.list.Addresses {
		if address == in.address {
			continue
		}
		c := in.contacts[address]
		r := in.reportFromLocked(address)
		wasTried := c != nil && c.triedAt >= since
		showsSuccessor := r != nil && in.showsRivalLocked(r) && isListed(r, in.list)
		if !wasTried || showsSuccessor {
			return false
		}
	}
	return true
}

// A guardedLink is the replica's end of a link. It fails while the replica may not serve.
type guardedLink struct {
	link.Stream
	mayServe func() bool
}

func (l guardedLink) Send(frame []byte) error {
	if !l.mayServe() {
		l.Close()
		return errPaused
	}
	return l.Stream.Send(frame)
}
