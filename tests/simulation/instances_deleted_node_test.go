package simulation

import (
	"slices"
	"testing"
	"time"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// deletedNode cuts a quorum of the voters off, and takes their pods out of the list while they run. Unlike the other wrong
// lists, it excuses no second holder, since a pod that remembers those voters survives.
const deletedNode feature = "deleted node"

// What the lookups return on the deleted node. By default, they work.
const (
	nodeLosesDNS feature = "node loses DNS" // they fail or hang, from the partition or from the deletion
	nodeHasCache feature = "node has cache" // they first return the last answer, for as long as a cache may
)

// dropFirst deletes the Node before the partition.
const dropFirst feature = "drop first"

func TestInstancesOnADeletedNode(t *testing.T) {
	besideSimulatedLogs(t)
	testenv.SkipSlow(t)
	lookups := [][]feature{{nodeLosesDNS}, {nodeLosesDNS, nodeHasCache}, {nodeHasCache}, {dropFirst}}
	delays := []time.Duration{0, 5 * time.Second, 90 * time.Second}
	simulate(t, 6, playInstances, func(seed uint64) *Plan {
		d := newDice(seed, "plan of a deleted node")
		p := &Plan{Seed: seed, Replicas: pick(d, 2, 3, 3, 3, 5, 7), Groups: 1, Election: time.Second, TTL: 10 * time.Second,
			Features: append([]feature{discovery, strictTier, longHolds, deletedNode}, lookups[seed%uint64(len(lookups))]...)}
		for _, f := range []feature{fastTier, clockRates, staysListed} {
			if d.chance(.4) {
				p.Features = append(p.Features, f)
			}
		}
		p.chooseNames(d)
		e := Event{Kind: deletedNode, At: 25*time.Second + d.upTo(20*time.Second), For: delays[seed%uint64(len(delays))], Seed: d.Uint64()}
		p.Events = []Event{e}
		p.Span = e.At + e.For + maxAnswerAge + stopTime + 3*p.TTL
		return p
	})
}

// deleteNode plays deletedNode. e.For is the time between the partition and the deletion. The survivors must recover.
func (w *fleet) deleteNode(e Event, d dice, pods []*pod) {
	voters := w.voters(pods)
	side := slices.Clone(voters[:len(voters)/2+1])
	if others := without(pods, voters...); len(others) > 1 && d.chance(.5) {
		side = append(side, others[0]) // it gets a vote behind the partition
	}
	survivors := without(pods, side...)
	var mends []func()
	partition := func() {
		for _, other := range without(read(w.world, &w.pods), side...) {
			for _, p := range side {
				w.net.Partition(p.host, other.host)
			}
		}
	}
	spoilLookups := func() {
		var cachedFor time.Duration
		if w.has(nodeHasCache) {
			cachedFor = w.atLeast(maxAnswerAge)
		}
		if w.has(nodeLosesDNS) {
			mends = append(mends, w.spoilList(&listTrouble{pods: side, how: pick(d, listFails, listHangs)}))
		}
		time.AfterFunc(cachedFor, w.spoilList(&listTrouble{pods: side, how: listPinned, at: w.now() - 1}))
	}
	drop := func() {
		w.logf("the list drops %v", namesOf(side))
		w.note(func() { w.setPods(without(w.pods, side...)) })
	}

	switch {
	case w.has(dropFirst):
		drop()
		pause(w.ctx, e.For)
		partition()
	case w.has(nodeLosesDNS) && d.chance(.5):
		partition()
		spoilLookups()
		pause(w.ctx, e.For)
		drop()
	default:
		partition()
		pause(w.ctx, e.For)
		spoilLookups()
		drop()
	}
	foundings := len(read(w.world, &w.history.Foundings))
	var replacements []*pod
	for range d.IntN(len(side) + 1) {
		replacements = append(replacements, w.schedule(d))
	}
	partition()
	w.startPods(d, replacements)
	switch d.IntN(3) {
	case 0: // its wait must go on
		pause(w.ctx, maxAnswerAge+d.upTo(stopTime/2))
		w.stopInstance(d, survivors[0], byCrash)
		w.startInstance(survivors[0])
	case 1: // an operator replaces the survivors, and the new pod must inherit their wait
		next := w.schedule(d)
		partition()
		w.startPods(d, []*pod{next})
		pause(w.ctx, 2*w.TTL)
		w.retire(d, w.take(survivors, len(survivors)))
	}
	hasFounded := func() bool { return len(read(w.world, &w.history.Foundings)) > foundings }
	if !w.await(w.atMost(maxAnswerAge+stopTime)+gatheringTime, hasFounded) {
		w.surprise("the survivors have founded no cluster")
	}
	pause(w.ctx, 3*w.TTL) // callers on both sides meet the new cluster
	inParallel(d, side, func(_ dice, p *pod) { w.endProcess(p, byCrash) })
	for _, mend := range mends {
		mend()
	}
}
