package main

import (
	"context"
	"fmt"
	"strings"
	"time"
)

// burstJob offers the mix faster than the machine can do it, from many processes that compete with the replicas for the
// cores. Each client holds a strict lock, and none may lose it. Each event has a new cluster and new clients.
const burstJob = "burst"

// calmShare is the share of a burst's rate that follows the burst.
const calmShare = 0.05

// connectWithPriority is moreConnect on a machine that reserves CPU for the replicas. Otherwise each replica gets
// no more CPU than one of the 120 processes of clients.
const connectWithPriority = "as many clients again connect, and the replicas have priority"

// burstEvents name the figures of each event.
var burstEvents = []struct{ name, event string }{
	{"cold", coldStart},
	{"connect", moreConnect},
	{"death", leaderDies},
	{"priority", connectWithPriority},
}

func (b *bench) burst(ctx context.Context) {
	if !b.has(quorumlockName) {
		return
	}
	defer func(p plan) { b.plan = p }(b.plan)
	b.plan.crowds = b.plan.burstCrowds
	b.plan.clients -= b.plan.clients % b.plan.crowds
	for _, e := range burstEvents {
		b.plan.replicasHavePriority = e.event == connectWithPriority
		b.servicePhase(ctx, burstJob, e.name, func(ctx context.Context, c *cluster) error { return b.burstClients(ctx, c, e.event) })
	}
}

func (b *bench) burstClients(ctx context.Context, c *cluster, event string) error {
	if err := c.settle(ctx); err != nil {
		return err
	}
	n := b.plan.clients
	clients, err := b.gather(ctx, c, clientsName, "clients-burst-", n)
	if err != nil {
		return err
	}
	defer clients.end()
	if _, err := clients.ask(ctx, order{Do: "keep", Locks: n}); err != nil {
		return err
	}

	s := stage{c, clients, row{Job: burstJob, System: quorumlockName, Callers: n, Locks: n}}
	calm := amount{calmShare * b.plan.burstRate, fastShare}
	if event != coldStart {
		if _, err := clients.ask(ctx, order{Do: "first use", Callers: n}); err != nil {
			return err
		}
		if _, err := b.steady(ctx, s, calm); err != nil { // it shows which latency is normal
			return err
		}
	}

	t := trial{amount: amount{b.plan.burstRate, fastShare}, event: event, length: b.plan.death, tail: b.recoveryTail(s, calm)}
	t.tail.GiveUp = true // the load has not gone while its calls are waiting
	switch event {
	case moreConnect, connectWithPriority:
		return b.connectAmid(ctx, s, t)
	case leaderDies:
		return b.killAmid(ctx, s, t)
	}
	_, err = b.offered(ctx, s, t)
	return err
}

// killAmid kills the leader a sixth into a trial. The recovery counts from the end of the load.
func (b *bench) killAmid(ctx context.Context, s stage, t trial) error {
	victim, err := s.servers.victim(ctx, leaderDies)
	if err != nil {
		return err
	}
	t.disturb = func(map[string]float64) (time.Duration, error) {
		wait(ctx, t.length/6)
		_, reap := s.servers.kill(victim)
		reap()
		return t.length, nil
	}
	_, err = b.offered(ctx, s, t)
	return err
}

func (rs *rows) burstFigures() (fs []figure) {
	for _, r := range rs.of(burstJob) {
		for _, e := range burstEvents {
			if strings.HasPrefix(r.Where, ofFast) || !strings.HasSuffix(r.Where, e.event) {
				continue
			}
			name, what := "burst_"+e.name, fmt.Sprintf("%d clients, %s", r.Callers, r.Where)
			fs = rs.plain(fs, name+"_done_share", "share of the load done, "+what, "", r.key(), "done_share", nil)
			fs = rs.survivalFigures(fs, r, name, what)
		}
	}
	return fs
}
