package simulation

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
)

// This file has the program of the members in a plan with fixedTenants. Its list changes, and its functions fail, only when
// an event says so.

const (
	// numTenants is large enough that one key is a small part of each share.
	numTenants = 60
	// deadlyTenant is the key that kills its process.
	deadlyTenant = "deadly"
	// healthInterval is that of the members' health check.
	healthInterval = 500 * time.Millisecond
)

// tenants is what the events have done to the keys. The world's mutex guards it.
type tenants struct {
	isBroken    map[string]bool // by process; all keys fail there
	failureTime time.Duration   // how long a function tries there
	isUnhealthy map[string]bool // by process

	lifetime time.Duration // of a process, from its start of deadlyTenant
	kill     func(*life)
}

func (w *world) changeTenants(change func(*tenants)) { w.note(func() { change(&w.tenants) }) }

// startTenants lists the harmless keys.
func (w *world) startTenants() {
	w.changeTenants(func(t *tenants) { t.isBroken, t.isUnhealthy = make(map[string]bool), make(map[string]bool) })
	w.listTenants()
}

// listTenants lists the harmless keys, and the given ones.
func (w *world) listTenants(keys ...string) {
	for i := range numTenants {
		keys = append(keys, fmt.Sprint("k", i))
	}
	w.note(func() { w.list = keyList{keys, w.now()} })
}

// awaitTurn delays the call of election.Spread, as the rest of a program's start does.
func (m *member) awaitTurn(ctx context.Context) {
	if m.has(membersStartInTurn) && m.life.node.Ready(ctx) == nil {
		pause(ctx, m.turnOf(m.life.process, membersStartInTurn))
	}
}

func (m *member) checkHealth(context.Context) (err error) {
	m.note(func() {
		if m.tenants.isUnhealthy[m.life.Process] {
			err = errors.New("the database does not respond")
		}
	})
	return err
}

func (m *member) isBroken() (isBroken bool) {
	m.note(func() { isBroken = m.tenants.isBroken[m.life.Process] })
	return isBroken
}

// serveTenant records one term as a claim. The term works until it ends, or until its process is broken.
func (m *member) serveTenant(ctx context.Context, key string, term *election.Term) error {
	c := m.ask(m.life, m.owner, m.ttl, spreadPrefix+key, Terms{Mode: quorumlock.ModeExclusive})
	granted, troubles := m.now(), read(m.world, &m.tenants)
	var until moment
	if m.isBroken() {
		m.note(func() { c.Failed = true })
		until = m.lead(ctx, term, troubles.failureTime, min(troubles.failureTime, m.Election/4))
	} else {
		if key == deadlyTenant {
			defer time.AfterFunc(troubles.lifetime, func() { troubles.kill(m.life) }).Stop()
		}
		until = m.work(ctx, key, term)
	}
	var loss error
	if cause := term.Err(); errors.Is(cause, quorumlock.ErrLost) {
		loss = cause
	}
	m.recordTerm(c, term, granted, until, loss)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return errors.New("no route to the tenant's server")
}

// work returns when the term was last valid.
func (m *member) work(ctx context.Context, key string, term *election.Term) (until moment) {
	m.note(func() { m.running[key] = true })
	defer m.note(func() { delete(m.running, key) })
	for until = m.now(); term.Err() == nil && ctx.Err() == nil && !m.isBroken(); pause(ctx, m.Election/4) {
		until = m.now()
	}
	return until
}
