package simulation

import (
	"context"
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock/election"
)

// This file has the loads that the keys report in a plan with changingLoads.

// The changes of the loads. They are no faults, so they excuse nothing.
const (
	keyGetsBusy     feature = "key gets busy" // one of the heaviest, by hotFactor
	loadsAreRedrawn feature = "loads are redrawn"
	mostKeysGoIdle  feature = "most keys go idle"
)

var loadChanges = []feature{keyGetsBusy, loadsAreRedrawn, mostKeysGoIdle}

const (
	// With these numbers and one hot key at most, maxOverload can always be met. It is enough to give each key, from the
	// heaviest on, to the pod with the lowest load.
	numLoadedKeys = 96
	minBusyKeys   = 12
	hotFactor     = 10

	// topRate is the number of units that the heaviest key finishes in a second, unless a key is hot.
	topRate = 10_000
	// A key reports its progress once in each progressPeriod, and each report is off by up to loadNoise.
	progressPeriod = time.Second
	loadNoise      = .3
)

// loads says how busy the keys are. The world's mutex guards it.
type loads struct {
	rates     map[string]float64 // in units a second, and without hotFactor
	ranked    []string           // the keys that have a rate, the heaviest first
	hot       string
	changedAt moment
}

func (l *loads) of(key string) float64 {
	if key == l.hot {
		return hotFactor * l.rates[key]
	}
	return l.rates[key]
}

// draw gives some of the keys the rates of Zipf's law. The others are idle.
func (l *loads) draw(d dice, keys []string, busy int) {
	*l = loads{rates: make(map[string]float64)}
	for rank, i := range d.Perm(len(keys))[:busy] {
		l.rates[keys[i]] = topRate / float64(rank+1)
		l.ranked = append(l.ranked, keys[i])
	}
}

// startLoads lists the keys, and draws their first loads.
func (w *world) startLoads() {
	var keys []string
	for i := range numLoadedKeys {
		keys = append(keys, fmt.Sprint("k", i))
	}
	w.note(func() { w.list = keyList{keys, w.now()} })
	w.changeLoads(loadsAreRedrawn, newDice(w.Seed, "first loads"))
}

func (w *world) changeLoads(how feature, d dice) {
	w.note(func() {
		switch how {
		case keyGetsBusy:
			w.loads.hot = w.loads.ranked[d.IntN(minBusyKeys/2)]
		case loadsAreRedrawn:
			w.loads.draw(d, w.list.keys, numLoadedKeys)
		case mostKeysGoIdle:
			w.loads.draw(d, w.list.keys, minBusyKeys+d.IntN(minBusyKeys))
		}
		w.loads.changedAt = w.now()
	})
}

// reportProgress reports the load of a key until its term ends.
func (m *member) reportProgress(ctx context.Context, key string, term *election.Term) {
	d := newDice(m.Seed, "progress of "+key+" in "+m.life.Name)
	for pause(ctx, progressPeriod) {
		var rate float64
		m.note(func() { rate = m.loads.of(key) })
		term.Progress(int(rate * progressPeriod.Seconds() * (1 + loadNoise*(2*d.Float64()-1))))
	}
}

// weigh adds the true loads to a tally of some members. The caller has the world's mutex.
func (w *world) weigh(t *Tally, members []*member) {
	t.LoadedAt = w.loads.changedAt
	for _, key := range w.loads.ranked {
		load := w.loads.of(key)
		t.TotalLoad += load
		t.HeaviestKey = max(t.HeaviestKey, load)
		for i, m := range members {
			if m.running[key] {
				t.Shares[i].Load += load
			}
		}
	}
}
