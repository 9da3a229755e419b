package simulation

import (
	"slices"
	"time"
)

// slowDisks makes each fsync take seconds while pods join, at the leader or everywhere.
const slowDisks feature = "slow disks"

// How long a listed pod may take to be ready, beyond the age of an answer.
const (
	joinTimeBesideSlowLeader = 20 * time.Second
	joinTimeOnSlowDisks      = 2 * time.Minute
)

// A slowness delays the fsyncs of some pods.
type slowness struct {
	pods  []*pod // nil for all, also later ones
	fsync time.Duration
}

func (w *fleet) fsyncTime(p *pod) time.Duration {
	if s := w.slowness.Load(); s != nil && (s.pods == nil || slices.Contains(s.pods, p)) {
		return s.fsync
	}
	return 0
}

// joinBesideSlowDisks adds pods, and may then shut an old one down, as a rolling update does.
func (w *fleet) joinBesideSlowDisks(e Event, d dice, pods []*pod) {
	s, joinTime := &slowness{fsync: 2*time.Second + d.upTo(2*time.Second)}, joinTimeOnSlowDisks
	if w.has(syncedLogs) || d.chance(.5) { // a majority of synced logs must be faster than an election
		s.pods, joinTime = append([]*pod{}, w.leaderOf(pods)...), joinTimeBesideSlowLeader
	}
	if w.has(laggingLists) {
		joinTime += maxAnswerAge
	}
	w.logf("an fsync takes %v at %v", s.fsync, namesOf(s.pods))
	w.slowness.Store(s)
	defer w.slowness.Store(nil)
	healthy := without(pods, s.pods...)
	if w.has(singleEvent) {
		defer w.expectOf(healthy, strictLocksAreKept, 0)()
	}
	pause(w.ctx, pick(d, e.For, time.Minute))

	added := w.add(d, 1+d.IntN(2))
	w.awaitListing(added)
	if !w.await(joinTime, func() bool { return w.areReady(added) }) && w.has(singleEvent) {
		w.surprise("%v have not joined within %v, while an fsync takes %v: %s", namesOf(added), joinTime, s.fsync, w.healthProblem())
	}
	w.retire(d, w.take(healthy, d.IntN(2)))
	pause(w.ctx, 2*w.TTL)
}

func (w *fleet) areReady(pods []*pod) bool {
	return !slices.ContainsFunc(pods, func(p *pod) bool {
		l := read(w.world, &p.life)
		return l == nil || !l.node.Status().Ready
	})
}
