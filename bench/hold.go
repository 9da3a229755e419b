package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock"
)

// These jobs measure clients that hold locks and do nothing else.
const (
	holdJob     = "hold"      // a few strict locks each, and then as many fast ones too
	holdManyJob = "hold-many" // two million locks of both tiers
)

const (
	// locksPerClient is how many locks of each tier a client has in holdJob.
	locksPerClient = 24
	// takeLimit is how long clients try to take their locks, so that a collapsed cluster still gets its figures.
	takeLimit = time.Minute

	strictOnly = "strict locks only"
	bothTiers  = "locks of both tiers"
)

// A holdStep adds to the locks that clients hold, and is followed by a measurement.
type holdStep struct {
	where string
	locks int
	fast  float64 // which part of them is of the fast tier
	limit time.Duration
}

func (b *bench) hold(ctx context.Context) {
	locks := locksPerClient * b.plan.clients
	for round := range b.plan.rounds {
		b.holdSteps(ctx, holdJob, round, b.plan.hold, holdStep{strictOnly, locks, 0, takeLimit}, holdStep{bothTiers, locks, 1, takeLimit})
	}
}

func (b *bench) holdMany(ctx context.Context) {
	b.holdSteps(ctx, holdManyJob, 0 /* round */, 2*b.plan.hold, holdStep{bothTiers, b.plan.kept, fastShare, 2 * takeLimit})
}

func (b *bench) holdSteps(ctx context.Context, job string, round int, idle time.Duration, steps ...holdStep) {
	if !b.has(quorumlockName) {
		return
	}
	b.servicePhase(ctx, job, fmt.Sprint("idle-", round), func(ctx context.Context, c *cluster) error {
		clients, err := b.gather(ctx, c, clientsName, "clients-"+job+"-", b.plan.clients)
		if err != nil {
			return err
		}
		defer clients.end()
		r := row{Job: job, System: quorumlockName, Callers: b.plan.clients}
		for _, step := range steps {
			began := time.Now()
			if r.Note, err = clients.take(ctx, step); err != nil {
				return err
			}
			r.Where, r.Locks, r.Values = step.where, r.Locks+step.locks, map[string]float64{"take_s": time.Since(began).Seconds()}
			if err := b.idleHolders(ctx, stage{c, clients, r}, idle); err != nil {
				return err
			}
		}
		return b.ownerLeavesHolders(ctx, stage{c, clients, r})
	})
}

// ownerLeavesHolders shuts the owner of the fast tier down, once the clients are connected to it.
func (b *bench) ownerLeavesHolders(ctx context.Context, s stage) error {
	if err := b.warmUp(ctx, s); err != nil {
		return err
	}
	owner, err := s.servers.victim(ctx, ownerDies)
	if err != nil {
		return err
	}
	before, err := s.clients.ask(ctx, order{Do: "count taken"})
	if err != nil {
		return err
	}
	began := time.Now()
	if _, err := s.servers.child[owner].ask(ctx, order{Do: "leave"}); err != nil {
		return err
	}
	took := time.Since(began)
	_, reap := s.servers.kill(owner)
	reap()
	wait(ctx, b.plan.recovery) // a lease that the shutdown has cost ends meanwhile
	after, err := s.clients.ask(ctx, order{Do: "count taken"})
	r := s.row
	r.Where, r.Note, r.Values = ownerLeaves, "", map[string]float64{"shutdown_s": took.Seconds(), "locks_lost": after.Values["lost"] - before.Values["lost"]}
	b.note(r, err)
	return nil
}

// take has one process after the other take its part of the locks. The note names an acquire's error, if one failed.
func (all crowd) take(ctx context.Context, step holdStep) (note string, _ error) {
	end := time.Now().Add(step.limit)
	for i, p := range all {
		got, err := p.ask(ctx, order{Do: "take", ID: uint64(i), Locks: partOf(step.locks, i, len(all)), Fast: step.fast, For: time.Until(end)})
		if err != nil {
			return "", err
		}
		note = cmp.Or(note, got.Text)
	}
	return note, nil
}

// partOf returns the i-th of n nearly equal parts that add up to total.
func partOf(total, i, n int) int { return (total + n - 1 - i) / n }

// idleHolders measures all processes over one window, counts the locks, and notes the stage's row.
func (b *bench) idleHolders(ctx context.Context, s stage, length time.Duration) error {
	r := s.row
	wait(ctx, length/5) // keeps the work that follows the acquires out of the window and of the profiles
	burden := func(of string) order {
		return order{Do: "burden", For: length, Profile: b.profileNamed(r.Job, r.Where, of)}
	}
	var servers map[string]float64
	var serversErr error
	var beside sync.WaitGroup
	beside.Go(func() { servers, serversErr = s.servers.sum(ctx, burden("replica")) })
	clients, err := s.clients.ask(ctx, burden("clients"))
	beside.Wait()
	if err := errors.Join(err, serversErr); err != nil {
		return err
	}
	if percent, ok := clients.Values["cpu_percent"]; ok {
		r.Values["clients_cpu_percent"], r.Values["replicas_cpu_percent"] = percent, reading(servers, "cpu_percent")
		r.Values["cpu_percent"] = percent + reading(servers, "cpu_percent")
	}
	counts, err := s.clients.ask(ctx, order{Do: "count taken"})
	if err != nil {
		return err
	}
	r.Values["locks_lost"], r.Values["locks_not_taken"] = counts.Values["lost"], float64(r.Locks)-counts.Values["taken"]
	b.note(r, nil)
	return nil
}

// takeTurn has one client after the other take its part of o.Locks, for at most o.For. It repeats no failed acquire.
func takeTurn(ctx context.Context, s system, o order, r *reply) error {
	const atOnce = 512
	ctx, cancel := context.WithCancel(ctx) // a deadline would be passed on with each call
	defer cancel()
	defer time.AfterFunc(o.For, cancel).Stop()
	clients := s.(*clientSystem)
	for i, n := range clients.nodes {
		locks, fast := partOf(o.Locks, i, len(clients.nodes)), partOf(int(o.Fast*float64(o.Locks)), i, len(clients.nodes))
		holds, errs := make([]*quorumlock.Hold, locks), make([]error, locks)
		var callers sync.WaitGroup
		for first := range min(atOnce, locks) {
			callers.Go(func() {
				for k := first; k < locks; k += atOnce {
					holds[k], errs[k] = n.Acquire(ctx, newName(o.ID, k < fast))
				}
			})
		}
		callers.Wait()
		for k, err := range errs {
			if err == nil {
				clients.taken = append(clients.taken, holds[k])
			} else if r.Text == "" {
				r.Text = "first error: " + err.Error()
			}
		}
		if ctx.Err() != nil {
			r.Text = "out of time; " + cmp.Or(r.Text, "no error")
			break
		}
	}
	return nil
}

func countTakenTurn(_ context.Context, s system, _ order, values map[string]float64) error {
	for _, h := range s.(*clientSystem).taken {
		if values["taken"]++; h.Err() != nil {
			values["lost"]++
		}
	}
	return nil
}

func (rs *rows) holdFigures() (fs []figure) {
	for _, r := range append(rs.of(holdJob), rs.of(holdManyJob)...) {
		name, what := underlined(r.Job), fmt.Sprintf("%d idle clients, %d %s", r.Callers, r.Locks, r.Where)
		switch r.Where {
		case strictOnly:
			name += "_strict"
		case ownerLeaves:
			name, what = name+"_shutdown", fmt.Sprintf("%d clients, %d locks, %s", r.Callers, r.Locks, r.Where)
		}
		for _, part := range []struct {
			prefix, of string
			goal       *goal
		}{{"", "all processes", most(3)}, {"replicas_", "the replicas", nil}, {"clients_", "the clients", nil}} {
			value, text := part.prefix+"cpu_percent", "processor time of "+part.of+", "+what
			fs = rs.plain(fs, name+"_"+value, text, "% of a core", r.key(), value, nil)
			strict, measured := rs.value(key{r.Job, r.System, r.Callers, r.Locks / 2, strictOnly}, value)
			if v, ok := ratio(reading(r.Values, value), strict, measured); ok {
				fs = append(fs, figure{key: name + "_" + part.prefix + "cpu_vs_strict", what: text + ", to " + strictOnly, value: v, goal: part.goal,
					callsFailed: r.Values["locks_lost"]+r.Values["locks_not_taken"] > 0}) // a lock that is not held costs nothing
			}
		}
		fs = rs.plain(fs, name+"_locks_lost", "locks lost, "+what, "locks", r.key(), "locks_lost", most(0))
		fs = rs.plain(fs, name+"_locks_not_taken", "locks not taken, "+what, "locks", r.key(), "locks_not_taken", most(0))
	}
	return fs
}
