package simulation

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
)

// startProgram starts what every instance and remote client runs: workers, a candidate of an election, scheduled jobs,
// and a member of a spread.
func (w *fleet) startProgram(l *life) {
	defer w.background.Go(l.jobs.Wait)
	w.startCronJobs(l)
	w.joinSpread(l)
	if w.runsService() {
		w.startService(l)
		return
	}
	w.busy.Go(w.newWorker(l, l.dice.fork()).run)
	if w.has(ownSessions) && l.dice.chance(.7) {
		w.busy.Go(w.newLongWorker(l, l.dice.fork()).run)
	}
	if w.has(longTTLs) && l.Kind == kindInstance {
		w.busy.Go(w.newWorker(l, l.dice.fork()).holdForAnHour)
	}
	w.background.Go(w.newWorker(l, l.dice.fork()).campaign)
	for _, period := range []time.Duration{5 * time.Second, time.Minute} {
		k := w.newWorker(l, l.dice.fork())
		w.background.Go(func() { k.runJob(period) })
	}
}

// newLongWorker returns a worker whose sessions would outlast a founding with its grace period.
func (w *fleet) newLongWorker(l *life, d dice) *worker {
	k := w.newWorker(l, d)
	k.own, k.owner, k.ttl = true, l.Name+"/long", 6*w.TTL
	return k
}

// hourPrefix begins the names that holdForAnHour locks.
const hourPrefix = "hour/"

// holdForAnHour keeps a name in a session with a TTL of an hour. It releases a lost hold too, so the probe must find the
// name free.
func (k *worker) holdForAnHour() {
	k.own, k.ttl = true, time.Hour
	ctx, cancel := context.WithTimeout(k.life.ctx, k.Span-k.now())
	defer cancel()
	for pause(ctx, k.Election) {
		on, err := k.locker()
		if err != nil {
			continue
		}
		if h, err := on.Acquire(ctx, hourPrefix+k.life.Name); err == nil {
			select {
			case <-h.Done():
			case <-ctx.Done():
			}
			pause(ctx, k.dice.upTo(2*k.TTL))
			_ = h.Release(ctx) // it goes on in the background
		}
	}
}

func (k *worker) campaign() {
	k.campaignFor("leader", func(ctx context.Context, term *election.Term) moment {
		return k.lead(ctx, term, k.dice.upTo(6*k.TTL), k.Election/4)
	})
}

// lead polls a term for up to span, and returns when it was last valid.
func (k *worker) lead(ctx context.Context, term *election.Term, span, period time.Duration) moment {
	until := k.now()
	// The context of a frozen process does not end, but Err reads the clock.
	for end := until + span; term.Err() == nil && ctx.Err() == nil && until < end; pause(ctx, period) {
		until = k.now()
	}
	return until
}

// campaignFor records each term of an election as a claim.
func (k *worker) campaignFor(name string, lead func(context.Context, *election.Term) moment, opts ...election.Option) {
	asked := k.now()
	err := election.Run(k.life.ctx, k.life.node, name, func(ctx context.Context, term *election.Term) error {
		c := k.ask(k.life, k.owner, k.ttl, term.Name(), Terms{Mode: quorumlock.ModeExclusive})
		granted, until := k.now(), lead(ctx, term)
		k.note(func() { c.Asked = asked })
		k.recordTerm(c, term, granted, until, term.Err())
		asked = k.now()
		return nil
	}, opts...)
	if k.life.ctx.Err() == nil && read(k.world, &k.life.Ended) == 0 {
		k.surprise("%s: election.Run has returned %v", k.life.Name, err)
	}
}

// recordTerm completes the claim of a term. loss is nil unless the term has lost its lock.
func (k *worker) recordTerm(c *Claim, term *election.Term, granted, until moment, loss error) {
	k.note(func() {
		c.Granted, c.Until = granted, until
		c.Token, c.LastToken = term.Token(), term.Token()
		switch {
		case k.life.Ended != 0:
			c.Outcome = withLife
		case loss != nil:
			c.Outcome, c.Err = lost, loss.Error()
		default:
			c.Outcome = released
		}
	})
}

// runJob claims each run of a schedule, early or late. It begins with the last run before its start, as a scheduler that
// catches up does.
func (k *worker) runJob(period time.Duration) {
	job := fmt.Sprint("every ", period)
	for planned := time.Now().Truncate(period); k.life.ctx.Err() == nil; {
		k.life.process.clock.Awake()
		call := APICall{Method: "ClaimTime", Name: job, From: k.now()}
		won, err := k.life.node.ClaimTime(k.life.ctx, job, planned)
		k.recordCall(k.life, call, err)
		if won {
			k.note(func() { k.history.Ticks = append(k.history.Ticks, Tick{Job: job, Tick: planned.UnixMilli()}) })
		}
		if err != nil {
			tickErr, ok := errors.AsType[*quorumlock.TickError](err)
			isOwnClockBehind := ok && time.Since(tickErr.Now) > quorumlock.MaxTickAhead
			if !isOwnClockBehind && !errors.Is(err, quorumlock.ErrNoQuorum) { // the outcome is unknown, as when the link ends during the call
				k.expect(err)
			}
			pause(k.life.ctx, k.Election)
			continue
		}
		if planned = planned.Add(period); time.Since(planned) > period {
			planned = time.Now().Truncate(period)
		}
		pause(k.life.ctx, time.Until(planned)+pick(k.dice, 0, -k.dice.upTo(period), k.dice.upTo(period)))
	}
}

// probeInstances has each instance and remote client take a lock of each tier, and claim a run. The names are new, since a crashed holder with a long TTL may
// still have the others.
func (w *fleet) probeInstances() {
	var all sync.WaitGroup
	wasMisled := slices.ContainsFunc(read(w.world, &w.history.Faults), func(f *Fault) bool { return f.Kind == misledFounding })
	for _, l := range w.living(kindInstance, kindClient) {
		k := w.newWorker(l, newDice(w.Seed, "probe of "+l.Name))
		all.Go(func() {
			names := []string{l.Name, quorumlock.FastPrefix + l.Name}
			if !wasMisled { // an instance that has missed a founding cannot free what a directory says of it
				names = append(names, hourPrefix+l.Name)
			} else if l.Kind == kindClient {
				pause(w.ctx, w.TTL) // it stays with a cluster that has yielded until its lease ends, and no grace period covers that
			}
			for _, name := range names {
				k.lock([]string{name}, Terms{Mode: quorumlock.ModeExclusive, Wait: 2 * w.TTL, Probe: true}, time.Millisecond)
			}
			ctx, cancel := context.WithTimeout(w.ctx, 2*w.TTL)
			defer cancel()
			if won, err := l.node.ClaimTime(ctx, l.Name, time.Now().Add(3*w.Election)); !won {
				w.surprise("%s cannot claim a run after all faults: %v", l.Name, err)
			}
		})
	}
	all.Wait()
}
