package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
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
	{"owner", ownerDies},
	{"priority", connectWithPriority},
}

func (b *bench) burst(ctx context.Context) {
	if !b.has(quorumlockName) {
		return
	}
	for _, e := range burstEvents {
		b.burstEvent(ctx, e.name, e.event)
	}
}

func (b *bench) burstEvent(ctx context.Context, name, event string) {
	defer func(p plan) { b.plan = p }(b.plan)
	b.plan.crowds = b.plan.burstCrowds
	b.plan.clients -= b.plan.clients % b.plan.crowds
	b.plan.replicasHavePriority = event == connectWithPriority
	b.servicePhase(ctx, burstJob, name, func(ctx context.Context, c *cluster) error { return b.burstClients(ctx, c, event) })
}

// burstHeadlines has one turn for each event. A turn starts and ends its own processes, since those of the other tree would
// take a part of the machine.
func (b *bench) burstHeadlines(context.Context) (turns []headline, end func(), err error) {
	for _, e := range burstEvents {
		where := amount{b.plan.burstRate, fastShare}.during(e.event)
		turns = append(turns, headline{
			name: "burst_" + e.name, what: where, row: row{Job: burstJob, Callers: b.plan.clients, Where: where}, rounds: 1,
			values: []comparedValue{{name: "done_share", suffix: "_done"}, {name: "sessions_lost", suffix: "_lost"}},
			turn: func(ctx context.Context) (map[string]float64, error) {
				b.rows, b.missing = rows{}, nil
				b.burstEvent(ctx, e.name, e.event)
				if len(b.missing) > 0 {
					return nil, errors.New(b.missing[0].Reason)
				}
				r := b.rows.of(burstJob)
				values := r[slices.IndexFunc(r, func(r *row) bool { return r.Where == where })].Values
				delete(values, "errors") // a replica's death fails some fast calls, which the share that is done accounts for
				return values, nil
			},
		})
	}
	return turns, func() {}, nil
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
	if event == ownerDies { // in the other events, the clients have not used enough fast locks to move
		if err := b.warmUp(ctx, s); err != nil {
			return err
		}
	}
	if event != coldStart {
		if _, err := clients.ask(ctx, order{Do: "first use", Callers: n}); err != nil {
			return err
		}
		if _, err := b.steady(ctx, s, calm); err != nil { // it shows which latency is normal
			return err
		}
	}

	t := trial{amount: amount{b.plan.burstRate, fastShare}, event: event, length: b.plan.death, tail: b.recoveryTail(s, calm)}
	t.lostBefore = b.valueAt(s, calm, "sessions_lost")
	t.tail.GiveUp = true // the load has not gone while its calls are waiting
	switch event {
	case moreConnect, connectWithPriority:
		return b.connectAmid(ctx, s, t)
	case leaderDies, ownerDies:
		return b.killAmid(ctx, s, t)
	}
	_, err = b.offered(ctx, s, t)
	return err
}

// killAmid kills a replica a sixth into a trial. The recovery counts from the end of the load.
func (b *bench) killAmid(ctx context.Context, s stage, t trial) error {
	victim, err := s.servers.victim(ctx, t.event)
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
