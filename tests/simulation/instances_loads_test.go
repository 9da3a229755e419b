package simulation

import (
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// changingLoads is on if the keys of the spread report the loads of spread_loads_test.go. Such a plan has rounds. In each,
// the loads change amid other events, and then nothing happens until the balance is due.
const changingLoads feature = "changing loads"

// loadRounds has what the seeds play. The events of a round overlap.
var loadRounds = [][][]feature{
	{{mostKeysGoIdle, scale, cut}, {keyGetsBusy, rollingUpdate}},
	{{keyGetsBusy, crashSome, scale}, {loadsAreRedrawn, cut, freeze}},
	{{loadsAreRedrawn, rollingUpdate, crashSome}, {mostKeysGoIdle, crashVoters}},
}

func TestInstancesWithChangingLoads(t *testing.T) {
	besideSimulatedLogs(t)
	testenv.SkipSlow(t)
	simulate(t, len(loadRounds), playInstances, newLoadsPlan, loadsDueAfterFault, loadsDueAfterChange)
}

func newLoadsPlan(seed uint64) *Plan {
	d := newDice(seed, "plan of changing loads")
	p := &Plan{Seed: seed, Replicas: pick(d, 3, 3, 4), Groups: 1, Election: time.Second, TTL: 10 * time.Second, Span: 24 * time.Hour,
		Features: []feature{discovery, strictTier, changingLoads}}
	for _, kinds := range loadRounds[seed%uint64(len(loadRounds))] {
		var round []Event
		for _, kind := range kinds {
			latest := 30 * time.Second
			if slices.Contains(loadChanges, kind) { // also after the faults, or while the keys move because of them
				latest = time.Minute
			}
			round = append(round, Event{Kind: kind, At: d.upTo(latest), For: d.upTo(45 * time.Second), Seed: d.Uint64()})
		}
		p.Features, p.Rounds = append(p.Features, kinds...), append(p.Rounds, round)
	}
	return p
}

// playRounds starts the first instances, and plays the rounds one after the other.
func (w *fleet) playRounds() {
	w.addFirstInstances()
	pause(w.ctx, provenAge) // so that the first events meet keys whose loads are known
	for _, round := range w.Rounds {
		var events sync.WaitGroup
		for _, e := range round {
			if w.has(e.Kind) { // withoutVar may have turned it off
				events.Go(func() { w.happenInRound(e) })
			}
		}
		events.Wait()
		w.awaitBalance()
	}
}

func (w *fleet) happenInRound(e Event) {
	pause(w.ctx, e.At)
	if slices.Contains(loadChanges, e.Kind) {
		w.logf("event: %s", e.Kind)
		w.changeLoads(e.Kind, newDice(e.Seed, "event"))
	} else {
		w.happen(e)
	}
}
