package simulation

import (
	"testing"
	"time"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// earlyShutdown replaces the only instance without waiting for Ready. It has its own plan, since any other event could
// legitimately end the cluster.
const earlyShutdown feature = "early shutdown"

func TestLastVoter(t *testing.T) {
	besideSimulatedLogs(t)
	simulate(t, testenv.Sized(t, 2, 1), playInstances, func(seed uint64) *Plan {
		d := newDice(seed, "plan of the last voter")
		p := &Plan{Seed: seed, Replicas: 1, Groups: 1, Election: time.Second, TTL: 10 * time.Second, Span: time.Minute,
			Features: []feature{discovery, strictTier, longHolds, clients, earlyShutdown}}
		p.chooseNames(d)
		p.Events = []Event{{Kind: earlyShutdown, At: 20 * time.Second, Seed: d.Uint64()}}
		return p
	})
}

// replaceLastVoter shuts the only instance down while its own list lacks the successor, or the successor's names a deleted pod.
func (w *fleet) replaceLastVoter(d dice) {
	pause(w.ctx, w.Election+d.upTo(2*w.Election))
	old := w.take(w.running(d), 1)[0]
	cluster, now := old.life.node.Status().ClusterID, w.now()
	next, deleted := w.schedule(d), w.schedule(d)
	defer w.giveBack(next)
	w.list(next, deleted) // a successor that is not listed yet cannot take over
	mend := w.spoilList(pick(d, &listTrouble{pods: []*pod{old}, how: listPinned, at: now - 1}, &listTrouble{pods: []*pod{next}, how: listPinned, at: now}))
	w.startInstance(next)
	pause(w.ctx, time.Millisecond)
	w.unlist(d, deleted)
	pause(w.ctx, 2*w.Election+d.upTo(w.Election)) // next has reported, or old has asked for the list again
	time.AfterFunc(d.upTo(2*w.Election), mend)
	w.stopInstance(d, old, byShutdown)
	w.unlist(d, old)
	if !w.awaitReady([]*pod{next}) || next.life.node.Status().ClusterID != cluster {
		w.surprise("cluster %q ended with %s, although %s was running", cluster, old.name, next.name)
	}
}
