package simulation

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
)

// This file has the program that calls election.Spread. Each term is a claim, so the checks of all other holds apply to it.

// spreads is on if replicas and Go clients call election.Spread. Instances and their remote clients always do.
const spreads feature = "Spread"

const (
	spreadPrefix = "tenant/"
	// possibleKeys is twice the pods of the largest Deployment. A list has about two thirds of them.
	possibleKeys = 2 * maxPods
	// listInterval is the default of election.ListEvery.
	listInterval = 10 * time.Second
)

// A keyList is the list of keys that all members get. The world's mutex guards it.
type keyList struct {
	keys      []string
	changedAt moment
}

// addSpread adds a spread to some plans. It has dice of its own, so the rest of a seed's plan stays the same.
func (p *Plan) addSpread(d dice) {
	hasMembers := p.has(replicaCallers) || p.has(clients)
	// A quota allows too few holds for the keys. Before an upgrade, the cluster behaves as a release without Spread.
	if d.chance(.25) && hasMembers && !p.has(quotas) && !p.has(upgrade) {
		p.Features = append(p.Features, spreads)
	}
}

func (c *Claim) isOfSpread() bool { return strings.HasPrefix(c.Name, spreadPrefix) }

// driveSpread draws the first list of keys. Until stop is called, it changes the list now and then, and records where
// the keys run.
func (w *world) driveSpread() (stop func()) {
	ctx, stop := context.WithCancel(w.ctx)
	switch {
	case w.has(fixedTenants):
		w.startTenants()
	case w.has(changingLoads):
		w.startLoads()
	default:
		d := newDice(w.Seed, "keys")
		w.redrawKeys(d, possibleKeys)
		w.background.Go(func() {
			for pause(ctx, d.upTo(pick(d, listInterval, 3*time.Minute, 3*time.Minute))) {
				w.redrawKeys(d, pick(d, 3, 6, possibleKeys))
			}
		})
	}
	w.background.Go(func() {
		for pause(ctx, tallyPeriod) {
			w.tally()
		}
	})
	return stop
}

// redrawKeys decides anew for n keys whether they are listed.
func (w *world) redrawKeys(d dice, n int) {
	before := read(w, &w.list).keys
	keys := slices.Clone(before)
	for _, i := range d.Perm(possibleKeys)[:n] {
		key := fmt.Sprint("k", i)
		keys = slices.DeleteFunc(keys, func(other string) bool { return other == key })
		if d.chance(2. / 3) {
			keys = append(keys, key)
		}
	}
	w.note(func() { w.list = keyList{keys, w.now()} })
}

// A member is one call of election.Spread.
type member struct {
	*worker
	leave context.CancelFunc

	// The world's mutex guards these fields, and the worker's dice.
	running   map[string]bool
	hasFailed map[string]bool // in the key's latest term here
}

// joinSpread has a process call election.Spread until its life ends.
func (w *world) joinSpread(l *life) {
	ctx, leave := context.WithCancel(l.ctx)
	m := &member{worker: w.newWorker(l, newDice(w.Seed, "spread of "+l.Name)), leave: leave,
		running: make(map[string]bool), hasFailed: make(map[string]bool)}
	w.note(func() { w.members = append(w.members, m) })
	l.jobs.Go(func() { m.call(ctx) })
}

// leaveSpread ends all calls of election.Spread, while their processes go on.
func (w *world) leaveSpread() {
	for _, m := range read(w, &w.members) {
		m.leave()
		w.background.Go(m.life.jobs.Wait)
	}
}

func (m *member) call(ctx context.Context) {
	log := slog.NewTextHandler(logWriter{m.world, m.life.Name}, &slog.HandlerOptions{Level: logLevel(), ReplaceAttr: withoutTime})
	lead, options := m.leadKey, []election.Option{election.Logger(slog.New(log))}
	if m.has(fixedTenants) {
		lead, options = m.serveTenant, append(options, election.Health(m.checkHealth, healthInterval))
		m.awaitTurn(ctx)
	}
	err := election.Spread(ctx, m.life.node, spreadPrefix, m.listKeys, lead, options...)
	isRemoved := m.has(changeMembers) && errors.Is(err, quorumlock.ErrRemoved)
	if ctx.Err() == nil && read(m.world, &m.life.Ended) == 0 && !isRemoved {
		m.surprise("%s: election.Spread has returned %v", m.life.Name, err)
	}
	var running int
	m.note(func() { running = len(m.running) })
	if running > 0 {
		m.surprise("%s: election.Spread has returned before %d of its functions", m.life.Name, running)
	}
}

func (m *member) listKeys(context.Context) ([]string, error) {
	return slices.Clone(read(m.world, &m.list).keys), nil
}

// leadKey records one term as a claim. Some terms fail at once, but never two in a row, so that the backoff stays short.
func (m *member) leadKey(ctx context.Context, key string, term *election.Term) error {
	c := m.ask(m.life, m.owner, m.ttl, spreadPrefix+key, Terms{Mode: quorumlock.ModeExclusive})
	var fails bool
	var windDown time.Duration
	m.note(func() {
		fails = m.dice.chance(.1) && !m.hasFailed[key]
		windDown = m.dice.upTo(pick(m.dice, time.Millisecond, m.Election))
		m.hasFailed[key] = fails
		m.running[key] = true
	})
	defer m.note(func() { delete(m.running, key) })
	if m.has(changingLoads) {
		m.background.Go(func() { m.reportProgress(ctx, key, term) })
	}

	span := never
	if fails {
		span = m.Election / 4
	}
	granted := m.now()
	until := m.lead(ctx, term, span, m.Election/4)
	var loss error
	if cause := term.Err(); errors.Is(cause, quorumlock.ErrLost) {
		loss = cause
	} else if cause != nil {
		until = max(until, m.windDown(term, windDown))
	}
	m.recordTerm(c, term, granted, until, loss)
	if fails {
		return errors.New("the function has failed")
	}
	return nil
}

// windDown goes on working after a term has ended, as a function does that finishes a request. The lock must stay with
// the member meanwhile, unless it is lost. windDown returns when the member last relied on the lock, or 0.
func (m *member) windDown(term *election.Term, span time.Duration) (until moment) {
	// Err keeps the first cause, but Resign also reports a later loss. It releases nothing before the function returns.
	for end := m.now() + span; term.Resign(m.ctx) == nil; {
		until = m.now()
		if until >= end || !pause(m.ctx, min(end-until, m.Election/8)) {
			break
		}
	}
	return until
}
