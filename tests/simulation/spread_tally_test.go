package simulation

import (
	"maps"
	"slices"
	"time"
)

// This file records what check_spread_test.go and check_loads_test.go judge.

// fullMinute is on if instances run for the whole of balanceTime after a fault, as replicas with a spread always do.
// Without it they run only until the keys are balanced. That is quicker, but does not show that the keys stay balanced.
const fullMinute feature = "full minute"

const tallyPeriod = 2 * time.Second

// A Tally is where the keys of the spread run at one moment.
type Tally struct {
	At       moment
	ListedAt moment // when the list last changed
	Shares   []Share
	Missing  []string `json:",omitempty"` // listed keys that run nowhere
	Unlisted []string `json:",omitempty"` // keys that run, but are not listed
	Deadly   []string `json:",omitempty"` // keys that the members' statistics call so

	LoadedAt               moment  `json:",omitempty"` // when the loads last changed
	TotalLoad, HeaviestKey float64 `json:",omitempty"`
}

// A Share is the number of keys that one member runs, and their load.
type Share struct {
	Life    string
	Keys    int
	IsReady bool
	Load    float64 `json:",omitempty"`
}

func (w *world) tally() {
	var members []*member
	w.note(func() { members, _ = split(w.members, func(m *member) bool { return m.life.Ended == 0 }) })
	t := Tally{At: w.now()}
	for _, m := range members {
		t.Shares = append(t.Shares, Share{Life: m.life.Name, IsReady: m.life.node.Status().Ready})
		if key := m.life.node.Stats().Spreads[spreadPrefix].DeadlyKey; key != "" {
			t.Deadly = append(t.Deadly, key)
		}
	}
	w.note(func() {
		running := make(map[string]bool)
		for i, m := range members {
			t.Shares[i].Keys = len(m.running)
			maps.Copy(running, m.running)
		}
		for _, key := range w.list.keys {
			if !running[key] {
				t.Missing = append(t.Missing, key)
			}
			delete(running, key)
		}
		t.Unlisted = slices.Sorted(maps.Keys(running))
		t.ListedAt = w.list.changedAt
		w.weigh(&t, members)
		w.history.Tallies = append(w.history.Tallies, t)
	})
}

// awaitBalance waits until the balance is reached, and with fullMinute until it is due too. It gives up after some minutes,
// and leaves it to the checks whether that is a violation.
func (w *world) awaitBalance() {
	patience := 4 * balanceTime
	if w.has(changingLoads) {
		patience += loadBalanceTime
	}
	for end := w.now() + patience; w.now() < end && pause(w.ctx, tallyPeriod); {
		var isDone bool
		w.note(func() { isDone = newChecker(w.history).canJudgeBalance() })
		if isDone {
			return
		}
	}
}

// canJudgeBalance reports whether the latest tally is one that awaitBalance waits for.
func (k *checker) canJudgeBalance() bool {
	verdicts := k.judgeTallies()
	if len(verdicts) == 0 {
		return false
	}
	last := verdicts[len(verdicts)-1]
	if k.Plan.has(changingLoads) {
		return last.problem == "" && last.areLoadsDue()
	}
	mayEndEarly := k.Plan.has(discovery) && !k.Plan.has(fullMinute)
	// A problem may have an excuse that ends later, and the history lacks the terms that still run.
	return last.problem == "" && (last.isDue || mayEndEarly && last.isCalm)
}
