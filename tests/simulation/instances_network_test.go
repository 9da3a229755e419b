package simulation

import (
	"net/netip"
	"testing"
	"time"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// Faults of DNS and of the network. Each has a plan of its own, so that no other event can excuse a second cluster or
// the loss of the first.
const (
	lateRecord       feature = "late record"            // at first, each pod's list has only its loopback address
	restartBehindCut feature = "restart in a partition" // with a cached list from before the other voters
	totalOutage      feature = "total outage"           // no pod reaches another for over 30 s
	changedAddress   feature = "changed address"        // of running pods
)

var networkFaults = []feature{lateRecord, restartBehindCut, totalOutage, changedAddress}

func TestInstancesOnAFaultyNetwork(t *testing.T) {
	besideSimulatedLogs(t)
	testenv.SkipSlow(t)
	simulate(t, 2*len(networkFaults), playInstances, func(seed uint64) *Plan {
		d := newDice(seed, "plan of a faulty network")
		kind := networkFaults[seed%uint64(len(networkFaults))]
		p := &Plan{Seed: seed, Replicas: 1, Groups: 1, Election: time.Second, TTL: 10 * time.Second, Span: 80 * time.Second,
			Features: []feature{discovery, strictTier, longHolds, kind}}
		switch kind {
		case totalOutage:
			p.Replicas = pick(d, 3, 3, 5)
		case changedAddress:
			p.Replicas = pick(d, 1, 2, 2, 3)
		}
		p.chooseNames(d)
		p.Events = []Event{{Kind: kind, At: 20 * time.Second, Seed: d.Uint64()}}
		return p
	})
}

// startBeforeRecord starts pods from zero while a search domain answers in place of their Service. The right answer comes
// before the first grace period ends.
func (w *fleet) startBeforeRecord(d dice) {
	w.scaleTo(d, 0)
	defer w.spoilList(&listTrouble{how: listFixed, answer: []string{"127.0.0.1:7000"}})()
	w.add(d, 2+d.IntN(2))
	pause(w.ctx, 3*time.Second+d.upTo(5*time.Second))
}

// restartBehindCut lets a cluster of one grow to three voters. The first pod is then cut off and restarts, once or
// twice, and its name server still has the answer that names only that pod.
func (w *fleet) restartBehindCut(d dice) {
	w.scaleTo(d, 0)
	first := w.add(d, 1)[0]
	pause(w.ctx, 3*time.Second)
	expiry := w.now() + maxAnswerAge
	w.add(d, 2)
	w.await(maxAnswerAge, func() bool { return len(first.life.node.Status().Voters) == 3 })
	pause(w.ctx, w.Election)

	for _, other := range without(w.running(d), first) {
		defer w.net.Partition(first.host, other.host)()
	}
	mend := w.spoilList(&listTrouble{pods: []*pod{first}, how: listFixed, answer: []string{first.address}})
	time.AfterFunc(expiry-w.now(), mend)
	w.stopInstance(d, first, byCrash)
	pause(w.ctx, 8*time.Second) // too long to resume without a witness
	if d.chance(.5) {
		w.startInstance(first)
		pause(w.ctx, w.Election)
		w.stopInstance(d, first, byCrash)
	}
	w.startInstance(first)
	w.expectNoFounding("a majority of the voters was running", func() { pause(w.ctx, 2*w.TTL) })
}

// cutAllOff partitions each pod from every other. All survive, so their cluster must go on afterwards.
func (w *fleet) cutAllOff(d dice, pods []*pod) {
	w.expectNoFounding("all voters had their logs", func() {
		span := 31*time.Second + d.upTo(50*time.Second)
		for i, p := range pods {
			for _, other := range pods[:i] {
				time.AfterFunc(span, w.net.Partition(p.host, other.host))
			}
		}
		pause(w.ctx, span+2*w.TTL)
	})
}

// changeAddresses gives one running pod or all of them another address. The list follows within a few seconds.
func (w *fleet) changeAddresses(d dice, pods []*pod) {
	moving := pick(d, pods[:1], pods[:1], pods)
	change := func() {
		inParallel(d, moving, func(d dice, p *pod) {
			address := netip.AddrPortFrom(p.host.Renumber(), 7000).String()
			pause(w.ctx, d.upTo(5*time.Second))
			w.note(func() {
				p.address = address
				w.history.Drops = append(w.history.Drops, w.now())
			})
		})
		pause(w.ctx, 2*w.TTL)
	}
	if 2*len(moving) < len(w.voters(pods)) {
		w.expectNoFounding("a majority of the voters kept their addresses", change)
	} else {
		change()
	}
}

func (w *fleet) expectNoFounding(reason string, during func()) {
	before := len(read(w.world, &w.history.Foundings))
	during()
	if foundings := read(w.world, &w.history.Foundings); len(foundings) > before {
		w.surprise("a cluster was founded at %v, although %s", foundings[before], reason)
	}
}
