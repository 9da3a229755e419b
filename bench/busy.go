package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"time"

	"github.com/quorumlock/quorumlock"
)

// busyJob measures five replicas in a process each while the program around one of them computes, or its disk is slow.
//
// A busy process has GOMAXPROCS=1, as in a pod with one CPU. It takes a whole core from the other processes, which a pod would
// not. So a process without a replica computes while the quiet figures are taken: the machine has the same load before and after,
// and the ratio is the library's. Five busy processes overload a small machine, so that row has no latencies.
const busyJob = "busy"

const (
	wantBusy = 32 // goroutines for each processor, beside which a holder is to keep its lock

	slowSync   = 50 * time.Millisecond // added to each sync of a slow disk
	recoverBy  = 5 * time.Second       // when the others are to be back at recoverTo times their quiet p50
	recoverTo  = 2
	leaderDisk = "the leader's disk is slow"
)

// A busyPlan says how much busyJob measures.
type busyPlan struct {
	leader, all, holder []int // busy goroutines at the leader, at each replica, and at a holder until it loses its lock
	disk                bool
	quiet, busy         time.Duration // of a row with a slow leader
	flap, hold          time.Duration // of a row with five busy replicas, and of one with busy holders
}

func fullBusyPlan() busyPlan {
	return busyPlan{
		leader: []int{0, 1, 4, wantBusy}, disk: true, all: []int{4, wantBusy}, holder: []int{wantBusy, 64, 128},
		quiet: 1500 * time.Millisecond, busy: 9 * time.Second, flap: 12 * time.Second, hold: 15 * time.Second,
	}
}

func shortBusyPlan() busyPlan {
	return busyPlan{leader: []int{4}, quiet: 500 * time.Millisecond, busy: recoverBy + time.Second}
}

func atBusyLeader(n int) string { return fmt.Sprintf("%d busy goroutines at the leader", n) }

func (b *bench) busy(ctx context.Context) {
	if !b.has(quorumlockName) {
		return
	}
	p := b.plan.busy
	for _, n := range p.leader {
		b.busyRow(ctx, atBusyLeader(n), "", func(c *cluster) (map[string]float64, error) {
			return b.slowLeader(ctx, c, order{Do: "compute", Callers: n, For: p.busy})
		})
	}
	if p.disk {
		b.busyRow(ctx, leaderDisk, withSlowDisk, func(c *cluster) (map[string]float64, error) {
			return b.slowLeader(ctx, c, order{Do: "slow disk", For: p.busy})
		})
	}
	for _, n := range p.all {
		b.busyRow(ctx, fmt.Sprintf("%d busy goroutines at each replica", n), "", func(c *cluster) (map[string]float64, error) {
			return allBusy(ctx, c, n, p.flap)
		})
	}
	for _, n := range p.holder {
		if values := b.holdRow(ctx, n, p.hold); values["replica_kept"]+values["client_kept"] == 0 {
			break
		}
	}
}

// busyRow measures one row on a cluster of its own, since a replica that was slow is avoided for a while.
func (b *bench) busyRow(ctx context.Context, where, with string, measure func(*cluster) (map[string]float64, error)) (values map[string]float64) {
	web, err := initialMembers(replicas)
	var c *cluster
	if err == nil {
		c, err = b.startClusterWith(ctx, filepath.Join(busyJob, where), with, web)
	}
	if err == nil {
		defer c.end()
		values, err = measure(c)
	}
	b.note(row{Job: busyJob, System: quorumlockName, Where: where, Values: values}, err)
	return values
}

// slowLeader makes the replica with most slots the leader, and has it carry out an order that slows it. Clients lock through the others.
func (b *bench) slowLeader(ctx context.Context, c *cluster, harm order) (map[string]float64, error) {
	load, victim, err := prepareBusyLoad(ctx, c)
	if err != nil {
		return nil, err
	}
	defer load.close()
	bystander, err := startChild(c.program, filepath.Join(b.dir, "bystander.log"))
	if err != nil {
		return nil, err
	}
	defer bystander.end()
	if _, err := c.child[victim].ask(ctx, order{Do: "lead"}); err != nil {
		return nil, err
	}
	warm, quiet := b.plan.busy.quiet/3, b.plan.busy.quiet
	stop := load.start(ctx)
	_, err1 := bystander.ask(ctx, order{Do: "compute", Callers: min(harm.Callers, 1), For: warm + quiet})
	onset := time.Now()
	got, err2 := c.child[victim].ask(ctx, harm)
	calls := stop()
	if err := errors.Join(err1, err2); err != nil {
		return nil, err
	}
	values := summarize(calls, onset, quiet, harm.For)
	values["slots_before"] = float64(len(load.victimSlots))
	maps.Copy(values, got.Values)
	return values, nil
}

// allBusy counts the terms that begin while all replicas are equally busy.
func allBusy(ctx context.Context, c *cluster, n int, lasts time.Duration) (map[string]float64, error) {
	before, err := c.await(ctx, "term", func(float64) bool { return true })
	if err != nil {
		return nil, err
	}
	if _, err := c.askAll(ctx, func(uint64) order { return order{Do: "compute", Callers: n, For: lasts} }); err != nil {
		return nil, err
	}
	after, err := c.await(ctx, "term", func(float64) bool { return true })
	return map[string]float64{"leader_changes": after - before, "for_s": lasts.Seconds()}, err
}

// holdRow has the leader and a client hold a strict lock each at the default TTL, while both are busy.
func (b *bench) holdRow(ctx context.Context, n int, lasts time.Duration) map[string]float64 {
	return b.busyRow(ctx, fmt.Sprintf("%d busy goroutines at a holder", n), "", func(c *cluster) (map[string]float64, error) {
		leader, _, err := c.roles(ctx)
		if err != nil {
			return nil, err
		}
		client, err := startChild(c.program, filepath.Join(b.dir, "holder.log"))
		if err != nil {
			return nil, err
		}
		defer client.end()
		if _, err := client.ask(ctx, order{Do: "connect", Members: c.webWithout(leader)}); err != nil {
			return nil, err
		}
		holders := &cluster{child: map[uint64]*child{0: client, leader: c.child[leader]}}
		got, err := holders.askAll(ctx, func(id uint64) order {
			return order{Do: "compute", Name: lockName(busyJob, int(id)), Callers: n, For: lasts}
		})
		values := map[string]float64{"goroutines": float64(n), "for_s": lasts.Seconds()}
		for role, id := range map[string]uint64{"replica_": leader, "client_": 0} {
			for _, name := range []string{"kept", "scheduling_delay_ms"} {
				values[role+name] = got[id][name]
			}
		}
		return values, err
	})
}

func (rs *rows) busyFigures() (fs []figure) {
	limits := make(map[string]float64)
	for _, r := range rs.of(busyJob) {
		name := "busy_" + cmp.Or(leadingNumber(r.Where), "disk")
		for _, s := range busySeries {
			what := fmt.Sprintf("%s, %s", r.Where, s.what)
			fs = rs.plain(fs, name+"_"+s.name+"_recovered_s", what+": back at twice the quiet p50 after", "s",
				r.key(), s.name+"_recovered_s", most(recoverBy.Seconds()))
			rs.over(&fs, name+"_"+s.name+"_vs_quiet", what+": p50 after 5 s, to the quiet one",
				r.key(), s.name+"_late_p50_ms", r.key(), s.name+"_quiet_p50_ms", most(recoverTo))
		}
		fs = rs.plain(fs, name+"_leader_changes", r.Where+": leader changes", "changes", r.key(), "leader_changes", most(1))
		for _, role := range []string{"replica", "client"} {
			if kept, ok := r.Values[role+"_kept"]; ok {
				limits[role] = max(limits[role], kept*r.Values["goroutines"])
			}
		}
	}
	for _, role := range []string{"replica", "client"} {
		if limit, ok := limits[role]; ok {
			fs = append(fs, figure{key: "busy_limit_" + role, what: "most busy goroutines beside which a " + role + " kept its lock",
				value: limit, unit: "a processor", goal: least(wantBusy)})
		}
	}
	return fs
}

// leadingNumber returns the number with which a text begins, or "".
func leadingNumber(text string) string {
	var n int
	if _, err := fmt.Sscan(text, &n); err != nil {
		return ""
	}
	return fmt.Sprint(n)
}

// webWithout returns where all replicas but one serve clients.
func (c *cluster) webWithout(id uint64) map[uint64]string {
	web := make(map[uint64]string)
	for other, address := range c.web {
		if other != id {
			web[other] = address
		}
	}
	return web
}

// fastName returns a name of the fast tier that no other number has.
func fastName(i int) string { return quorumlock.FastPrefix + lockName(busyJob, i) }
