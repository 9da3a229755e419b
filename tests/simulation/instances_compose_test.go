package simulation

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

const (
	composeRestart feature = "restart as in Compose"  // the list drops the voter until it runs again
	sameNamespace  feature = "same network namespace" // so that no instance can see that StaysListed is false
)

// StaysListed is false here. Only the new network namespace prevents a second cluster, and the checks find that cluster.
func TestStaysListedOnTheListOfCompose(t *testing.T) {
	besideSimulatedLogs(t)
	testenv.SkipSlow(t)
	play := func(features ...feature) *History {
		d := newDice(testenv.Seed(t), "plan of Compose")
		p := &Plan{Seed: testenv.Seed(t), Replicas: 2, Groups: 1, Election: time.Second, TTL: 10 * time.Second, Span: 90*time.Second + stopTime,
			Features: append(features, discovery, strictTier, longHolds, staysListed, composeRestart)}
		p.chooseNames(d)
		p.Events = []Event{{Kind: composeRestart, At: 35 * time.Second, Seed: d.Uint64()}}
		return playInstances(t, p)
	}
	reportViolations(t, play())
	require.Regexp(t, "exclusion|token order", fmt.Sprint(check(play(sameNamespace))))
}

// restartAsInCompose stops the only voter of two pods until the other has bootstrapped a cluster. The voter then returns
// behind a partition.
func (w *fleet) restartAsInCompose(d dice, pods []*pod) {
	voter := w.voters(pods)[0]
	other := without(pods, voter)[0]
	w.stopInstance(d, voter, byCrash)
	w.note(func() { w.setPods([]*pod{other}) })
	pause(w.ctx, stopTime+2*w.TTL)

	if !w.has(sameNamespace) {
		voter.netNamespace++
	}
	defer w.net.Partition(voter.host, other.host)()
	w.note(func() { w.setPods(pods) })
	w.startInstance(voter)
	pause(w.ctx, 3*w.TTL)
}
