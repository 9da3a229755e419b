package simulation

import (
	"context"
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
)

const (
	singletonName = "singleton"
	// singletonPolls is how often the singleton checks its term in each election timeout.
	singletonPolls = 20
	// runPeriod is that of the job whose runs show when locks are available.
	runPeriod = time.Second
)

// startService starts what each pod of a Deployment runs: the singleton, a scheduled job, and locks of its own that it keeps.
func (w *fleet) startService(l *life) {
	l.jobs.Go(w.newWorker(l, l.dice.fork()).runSingleton)
	w.background.Go(w.newWorker(l, l.dice.fork()).claimEveryRun)
	names := []string{"own/" + l.Process}
	for i := 0; i < 4 && w.has(fastTier); i++ { // in several slots
		names = append(names, fmt.Sprint(quorumlock.FastPrefix, "own/", l.Process, "/", i))
	}
	for _, name := range names {
		k := w.newWorker(l, l.dice.fork())
		w.background.Go(func() {
			for pause(l.ctx, w.Election) {
				k.lock([]string{name}, Terms{Mode: quorumlock.ModeExclusive, Wait: w.Span}, w.Span)
			}
		})
	}
}

func (k *worker) runSingleton() {
	k.campaignFor(singletonName, func(ctx context.Context, term *election.Term) moment {
		k.note(func() { k.leading = k.life })
		defer k.note(func() {
			if k.leading == k.life {
				k.leading = nil
			}
		})
		return k.lead(ctx, term, k.Span, k.Election/singletonPolls)
	}, election.PreferNewest())
}

// claimEveryRun claims the runs of a job in order, from the one after the last that any process has got an answer for.
func (k *worker) claimEveryRun() {
	planned := k.now().Truncate(runPeriod) + runPeriod
	k.note(func() {
		if k.lastRun != 0 {
			planned = k.lastRun + runPeriod
		}
	})
	for pause(k.life.ctx, max(planned-k.now(), 0)+k.dice.upTo(10*time.Millisecond)) {
		k.life.process.clock.Awake()
		call := RunCall{Life: k.life.Name, Planned: planned, From: k.now()}
		won, err := k.life.node.ClaimTime(k.life.ctx, "report", k.start.Add(planned))
		k.recordCall(k.life, APICall{Method: "ClaimTime", Name: "report", From: call.From}, err)
		if call.To = k.now(); err != nil {
			call.Err = err.Error()
		}
		k.note(func() {
			if won || err != nil {
				k.history.RunCalls = append(k.history.RunCalls, call)
			}
			if won {
				k.history.Ticks = append(k.history.Ticks, Tick{Job: "report", Tick: k.start.Add(planned).UnixMilli()})
			}
			if err == nil {
				k.lastRun = max(k.lastRun, planned)
				planned = k.lastRun + runPeriod
			}
		})
		if err != nil {
			pause(k.life.ctx, k.Election/10)
		}
	}
}
