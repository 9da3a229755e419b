package simulation

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock"
)

// This file records what the checks of check_service_test.go judge.

// trialPeriod is the pause between two trials, and the time that each may take.
const trialPeriod = 2 * time.Second

// runTrials has one healthy pod after the other take a free lock, until ctx ends.
func (w *fleet) runTrials(ctx context.Context) {
	for d := newDice(w.Seed, "trials"); pause(ctx, trialPeriod); {
		healthy, listed, silent := w.census()
		n := d.Uint64()
		if len(healthy) == 0 {
			continue
		}
		l := healthy[n%uint64(len(healthy))]
		t := Trial{Life: l.Name, From: w.now(), Healthy: len(healthy), Listed: listed}
		limited, cancel := context.WithTimeout(l.ctx, trialPeriod)
		hold, err := l.node.Acquire(limited, fmt.Sprint("trial/", t.From))
		if err == nil {
			_ = hold.Release(limited) // it goes on in the background
		} else {
			t.Err = err.Error()
		}
		cancel()
		t.To = w.now()
		_, _, silentAfterward := w.census()
		t.AllRespond = silent == 0 && silentAfterward == 0
		w.note(func() { w.history.Trials = append(w.history.Trials, t) })
	}
}

// census returns the processes of the listed pods that are not ill, the number of listed pods, and how many of those
// cannot respond.
func (w *fleet) census() (healthy []*life, listed, silent int) {
	pods := w.listed()
	w.note(func() {
		for _, p := range pods {
			if p.life == nil || p.isFrozen {
				silent++
			} else if !p.isIll {
				healthy = append(healthy, p.life)
			}
		}
	})
	return healthy, len(pods), silent
}

// pollVoters records whether a healthy pod says "ok", although the proven instances would allow more voters.
func (w *fleet) pollVoters(hadShortfall bool) (hasShortfall bool) {
	pods := w.listed()
	w.note(func() {
		pods, _ = split(pods, func(p *pod) bool { return p.life != nil && w.now()-p.visibleSince() >= w.atMost(provenAge) })
	})
	healthy, _, _ := w.census()
	i := slices.IndexFunc(healthy, func(l *life) bool {
		s := l.node.Status()
		return s.Health.Level == quorumlock.HealthOK && len(s.Voters) < votersFor(len(pods))
	})
	if i < 0 {
		return false
	}
	problem := fmt.Sprintf("%s has the voters %v among %d instances", healthy[i].Name, healthy[i].node.Status().Voters, len(pods))
	w.note(func() {
		if !hadShortfall {
			w.history.Shortfalls = append(w.history.Shortfalls, &Poll{From: w.now()})
		}
		last := w.history.Shortfalls[len(w.history.Shortfalls)-1]
		last.To, last.Problem = w.now(), problem
	})
	return true
}
