package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/remote"
)

// A clientSystem is a process full of clients: each has a link of its own to a replica in another process.
type clientSystem struct {
	nodes    []*quorumlock.Node
	kept     []*quorumlock.Hold // one of each that was to keep some
	keptFast []*quorumlock.Hold // the same, of the fast tier
	taken    []*quorumlock.Hold // all that takeTurn took
}

// startClients connects o.Callers clients to the replicas at o.Members, some at a time.
func startClients(ctx context.Context, o order) (*clientSystem, error) {
	const atOnce = 32
	limitClientProcs()
	options := clientOptions(o)
	s := &clientSystem{nodes: make([]*quorumlock.Node, o.Callers)}
	errs := make([]error, atOnce)
	var connecting sync.WaitGroup
	for k := range atOnce {
		connecting.Go(func() {
			for i := k; i < o.Callers && errs[k] == nil; i += atOnce {
				s.nodes[i], errs[k] = remote.Connect(ctx, options)
			}
		})
	}
	connecting.Wait()
	return s, errors.Join(errs...)
}

// limitClientProcs sets GOMAXPROCS in a process of clients: there are several such, and as many of replicas.
func limitClientProcs() { runtime.GOMAXPROCS(max(1, runtime.NumCPU()/2)) }

func clientOptions(o order) (options remote.Options) {
	for _, address := range o.Members {
		options.Replicas = append(options.Replicas, "http://"+address)
	}
	return options
}

func (s *clientSystem) about() string { return fmt.Sprintf("%d clients", len(s.nodes)) }
func (s *clientSystem) stop()         {}

func (s *clientSystem) lockers(context.Context, int, string, bool) ([]locker, error) {
	ls := make([]locker, len(s.nodes))
	for i, n := range s.nodes {
		ls[i] = nodeLocker{n}
	}
	return ls, nil
}

// keepTurn has each client take its share of the locks from number o.ID on, and keep them.
func keepTurn(ctx context.Context, s system, o order, values map[string]float64) error {
	clients, ok := s.(*clientSystem)
	if !ok {
		return errors.New("only for clients")
	}
	began := time.Now()
	clients.kept = make([]*quorumlock.Hold, len(clients.nodes))
	errs := make([]error, len(clients.nodes))
	var firsts sync.WaitGroup
	for i, n := range clients.nodes {
		firsts.Go(func() { clients.kept[i], errs[i] = n.Acquire(ctx, lockName("kept", int(o.ID)+i)) })
	}
	firsts.Wait()
	if err := errors.Join(errs...); err != nil {
		return err
	}
	first, rest := int(o.ID), o.Locks-len(clients.nodes)
	of := func(i int) acquirer { return clients.nodes[(i-first)*len(clients.nodes)/rest] } // one after the other, with many at once
	err := fill(ctx, of, "", first, first+rest)
	values["acquires_per_s"] = float64(o.Locks) / time.Since(began).Seconds()
	return err
}

// keepFastTurn has each client take a lock of the fast tier, and keep it.
func keepFastTurn(ctx context.Context, s system, o order, _ map[string]float64) error {
	clients := s.(*clientSystem)
	for _, n := range clients.nodes {
		h, err := n.Acquire(ctx, newName(o.ID, true))
		if err != nil {
			return err
		}
		clients.keptFast = append(clients.keptFast, h)
	}
	return nil
}

// sessionsTurn counts the clients that lost what they keep since it last counted.
func sessionsTurn(_ context.Context, s system, _ order, values map[string]float64) error {
	dropLost := func(holds *[]*quorumlock.Hold) float64 {
		before := len(*holds)
		*holds = slices.DeleteFunc(*holds, func(h *quorumlock.Hold) bool { return h.Err() != nil })
		return float64(before - len(*holds))
	}
	clients := s.(*clientSystem)
	if values["sessions_lost"] = dropLost(&clients.kept); clients.keptFast != nil {
		values["fast_locks_lost"] = dropLost(&clients.keptFast)
	}
	return nil
}

// weighTurn tells what clients cost in their own process.
func weighTurn(_ context.Context, s system, _ order, values map[string]float64) error {
	heap, stacks := memoryInUse()
	values["bytes"] = heap + stacks
	return nil
}

// connectTurn connects o.Callers clients at once. Each takes a lock, which shows that it has its session.
func connectTurn(ctx context.Context, s system, o order, r *reply) error {
	nodes := make([]*quorumlock.Node, o.Callers)
	allAtOnce(ctx, o, r, func(ctx context.Context, i int) error {
		n, err := remote.Connect(ctx, clientOptions(o))
		if err != nil {
			return err
		}
		nodes[i] = n
		return takeAndRelease(ctx, n, lockName(o.Do, int(o.ID)+i))
	})
	s.(*clientSystem).nodes = slices.DeleteFunc(nodes, func(n *quorumlock.Node) bool { return n == nil })
	return nil
}

// firstUseTurn has all clients at once take one lock in each slot of the fast tier.
func firstUseTurn(ctx context.Context, s system, o order, r *reply) error {
	nodes := s.(*clientSystem).nodes
	o.Callers = len(nodes)
	allAtOnce(ctx, o, r, func(ctx context.Context, i int) error {
		for _, name := range nameInEachSlot(o.ID) {
			if err := takeAndRelease(ctx, nodes[i], name); err != nil {
				return err
			}
		}
		return nil
	})
	return nil
}

func takeAndRelease(ctx context.Context, n *quorumlock.Node, name string) error {
	h, err := n.Acquire(ctx, name)
	if err != nil {
		return err
	}
	return h.Release(ctx)
}

// allAtOnce calls do for o.Callers clients at o.At, and tells how long each took and how many failed.
func allAtOnce(ctx context.Context, o order, r *reply, do func(ctx context.Context, client int) error) {
	began := o.start()
	wait(ctx, time.Until(began))
	ctx, cancel := context.WithTimeout(ctx, stallLimit)
	defer cancel()
	r.Times = make([]time.Duration, o.Callers)
	errs := make([]error, o.Callers)
	var calls sync.WaitGroup
	for i := range o.Callers {
		calls.Go(func() {
			errs[i] = do(ctx, i)
			r.Times[i] = time.Since(began)
		})
	}
	calls.Wait()
	errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil })
	if r.Values["errors"] = float64(len(errs)); len(errs) > 0 {
		r.Text = "an error: " + errs[0].Error()
	}
}

// A crowd is some processes full of clients.
type crowd []*child

// gather starts processes with n clients of a system in all.
func (b *bench) gather(ctx context.Context, c *cluster, system, name string, n int) (all crowd, err error) {
	for i := range b.plan.crowds {
		p, err := b.launchClients(ctx, system, fmt.Sprint(name, i), order{Members: c.web, Callers: n / b.plan.crowds})
		if err != nil {
			all.end()
			return nil, err
		}
		all = append(all, p)
	}
	return all, nil
}

// launchClients starts one process of clients, at the priority that the plan gives them.
func (b *bench) launchClients(ctx context.Context, system, name string, o order) (*child, error) {
	p, err := b.launch(ctx, system, name, o)
	if err != nil {
		return nil, err
	}
	if b.plan.replicasHavePriority {
		if err := lowerPriority(p.Pid()); err != nil {
			p.end()
			return nil, err
		}
	}
	return p, nil
}

func (all crowd) end() {
	var ends sync.WaitGroup
	for _, p := range all {
		ends.Go(p.end)
	}
	ends.Wait()
}

// ask gives each process its part of an order, and adds up what they say.
func (all crowd) ask(ctx context.Context, o order) (sum reply, err error) {
	sum.Values = make(map[string]float64)
	var mu sync.Mutex
	var asks sync.WaitGroup
	for i, p := range all {
		part := o.profiled(uint64(i))
		part.Callers, part.Locks, part.Rate = o.Callers/len(all), o.Locks/len(all), o.Rate/float64(len(all))
		part.Tail.Rate /= float64(len(all))
		part.ID = uint64(i * max(part.Locks, part.Callers))
		asks.Go(func() {
			r, failed := p.ask(ctx, part)
			mu.Lock()
			defer mu.Unlock()
			err = errors.Join(err, failed)
			sum.Times, sum.Fast = append(sum.Times, r.Times...), append(sum.Fast, r.Fast...)
			sum.WarmUp, sum.WarmUpFast = append(sum.WarmUp, r.WarmUp...), append(sum.WarmUpFast, r.WarmUpFast...)
			sum.Refused = append(sum.Refused, r.Refused...)
			for i, counts := range r.Intervals {
				sum.Intervals = addInterval(sum.Intervals, i, counts)
			}
			sum.Seconds = append(sum.Seconds, make([]second, max(0, len(r.Seconds)-len(sum.Seconds)))...)
			for i, s := range r.Seconds {
				sum.Seconds[i].Due += s.Due
				sum.Seconds[i].Done += s.Done
			}
			sum.Text = cmp.Or(sum.Text, r.Text)
			for name := range maps.Keys(r.Values) {
				sum.Values[name] += r.Values[name]
			}
		})
	}
	asks.Wait()
	slices.Sort(sum.Times)
	return sum, err
}
