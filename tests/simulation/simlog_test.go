package simulation

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
)

// A logPlatform runs replicas on a simulated log, which replaces the engine, the transport and the directory.
type logPlatform struct {
	*world
	log *simlog.Sim // of the present cluster; the world's mutex guards it
}

func newLogPlatform(w *world) platform { return &logPlatform{world: w} }

func (w *logPlatform) present() *simlog.Sim { return read(w.world, &w.log) }

func (w *logPlatform) deploy(c *cluster) {
	log := simlog.New(w.Seed+uint64(c.number)<<32, w.Replicas)
	for i, group := range log.All(w.Groups) {
		group.Latency = ifOn(w.Plan, shutdowns, w.Election/100, w.Election/25) // or no hand-over would overlap with anything
		a := c.auditors[i]
		group.Committed, group.Reached, group.Donor = a.commit, a.reached, a.donor
		group.Led = func(r *simlog.Replica) { a.led(r.Id) }
		group.Asked = func(r *simlog.Replica, entry []byte) { a.asked(r.Id, entry) }
	}
	w.note(func() { w.log = log })
}

func (w *logPlatform) open(l *life, o quorumlock.Options) (*quorumlock.Node, error) {
	w.useLog(&o, w.present(), l.process.id, read(w.world, &w.cluster).sum)
	probe.InstallClock(&o, l.process.clock, l.process.clock.Trust)
	return quorumlock.Open(o)
}

// useLog completes the options of a replica on a simulated log. backup is the sum of the one that the cluster is restored from.
func (w *world) useLog(o *quorumlock.Options, log *simlog.Sim, id uint64, backup string) {
	o.ReplicaID, o.Address, o.Dir, o.Join = id, simlog.Address(id), w.dir, id > uint64(w.Replicas)
	if !o.Join {
		o.Members = make(map[uint64]string)
		for member := range uint64(w.Replicas) {
			o.Members[member+1] = simlog.Address(member + 1)
		}
	}
	start := time.Now()
	probe.InstallEngine(o, func(id uint64, zone string, level byte, m []raft.StateMachine, ev raft.Events) (raft.Host, raft.Identity) {
		host, identity := log.OpenReplica(id, zone, level, m, ev)
		identity.Backup = backup
		return host, identity
	}, func() time.Duration { return time.Hour + time.Since(start) })
}

func (w *logPlatform) alter(p *process, change func(*simlog.Replica)) {
	w.present().AlterAll(func(s *simlog.Sim) { change(s.Replicas[p.id]) })
}

func (w *logPlatform) crash(p *process) (closed func()) { return w.cut(p) }

func (w *logPlatform) cut(p *process) (heal func()) {
	w.present().Cut(p.id)
	return func() { w.alter(p, func(r *simlog.Replica) { r.Cut = false }) }
}

func (w *logPlatform) freeze(p *process, yes bool) {
	w.alter(p, func(r *simlog.Replica) { r.Cut, r.Paused = yes, yes })
}

func (w *logPlatform) stall(p *process, yes bool) {
	w.alter(p, func(r *simlog.Replica) { r.Paused = yes })
}

func (w *logPlatform) happen(e Event, d dice) {
	switch e.Kind {
	case moveLeader:
		pick(d, w.present().All(1)...).MoveLeader()
	case cut, mute, lag, apart, badLog:
		w.withOne(d, func(p *process) { w.disturbLog(e, d, p) }, kindReplica)
	case lagThenCut:
		w.withOne(d, func(p *process) { w.lagThenCut(d, p) }, kindReplica)
	case changeMembers:
		w.changeMembers(e, d)
	default:
		panic(fmt.Sprintf("the simulated log has no event %q", e.Kind))
	}
}

// The log is whole as soon as a fault ends, and has no goroutines of its own.
func (w *logPlatform) awaitRecovery() {}
func (w *logPlatform) close()         {}

// strayTime bounds how late a proposal is committed without a change of the leader.
const strayTime = time.Second

func (w *logPlatform) disturbLog(e Event, d dice, p *process) {
	log, f := w.present(), w.begin(e.Kind, "", p.name)
	weather := simlog.Faults{Drop: pick(d, 0, .05), Duplicate: pick(d, 0, .2), Late: pick(d, 0, .1), Snapshot: pick(d, 0, .3),
		Delay: pick(d, 0, 5*time.Millisecond, 30*time.Millisecond), Stray: strayTime}
	set := func(on bool) {
		log.AlterAll(func(s *simlog.Sim) {
			switch r := s.Replicas[p.id]; {
			case e.Kind == cut:
				r.Cut = on
			case e.Kind == mute:
				r.Mute = on
			case e.Kind == apart:
				r.Apart = on
			case e.Kind == lag:
				r.Paused = on
			case on:
				s.Faults = weather
			default:
				s.Faults = simlog.Faults{}
			}
		})
	}
	set(true)
	if e.Kind != badLog {
		pause(w.ctx, e.For)
		set(false)
		w.finish(f, 2*w.Election)
		return
	}
	p.give() // other faults of the replica may come meanwhile
	pause(w.ctx, 3*e.For)
	set(false)
	w.finish(f, strayTime+2*w.Election)
	log.Each(func(s *simlog.Sim) { s.Strays.Wait() })
	p.take()
}

// lagThenCut has a replica learn late that its last renewal was applied, and then hear nothing of its expiry.
func (w *logPlatform) lagThenCut(d dice, p *process) {
	w.awaitHold(p, d)
	log, f := w.present(), w.begin(lagThenCut, "", p.name)
	if l := read(w.world, &p.life); l != nil && w.Seed%2 == 0 {
		ctx, cancel := context.WithCancel(l.ctx)
		defer cancel()
		w.busy.Go(func() { w.renewEarly(ctx, l) })
	}
	for _, step := range []struct {
		paused, mute, cut bool
		most              time.Duration
	}{{true, false, false, w.TTL / 2}, {true, true, false, w.TTL / 2}, {false, true, false, w.Election / 8}, {false, false, true, 2 * w.TTL}, {most: 1}} {
		log.AlterAll(func(s *simlog.Sim) { r := s.Replicas[p.id]; r.Paused, r.Mute, r.Cut = step.paused, step.mute, step.cut })
		pause(w.ctx, d.upTo(step.most))
	}
	w.finish(f, 2*w.Election)
}

// renewEarly has a replica pipeline its renewals, as the owner of a slot does for more clients than a plan has.
func (w *logPlatform) renewEarly(ctx context.Context, l *life) {
	for pause(ctx, w.Election/3) {
		for _, g := range probe.Parts(l.node).Manager.Groups() {
			g.RenewEarly()
		}
	}
}

// changeMembers adds a replica, and then removes one.
func (w *logPlatform) changeMembers(e Event, d dice) {
	f := w.begin(changeMembers, "", "")
	defer w.finish(f, 2*w.Election)
	id := w.joinerID(e)
	joiner := w.addProcess(kindReplica, id)
	joiner.take()
	w.startReplica(joiner)
	joiner.give()
	w.administer(d, nil, func(ctx context.Context, l *life) error {
		err := l.node.Admin().AddReplica(ctx, id, simlog.Address(id))
		if errors.Is(err, quorumlock.ErrUsedReplica) && !slices.Contains(w.ofKind(kindReplica), joiner) {
			return nil // a concurrent change has already removed it
		}
		return err
	})
	pause(w.ctx, e.For)
	w.withOne(d, func(p *process) {
		w.administer(d, p, func(ctx context.Context, l *life) error { return l.node.Admin().RemoveReplica(ctx, p.id) })
		w.stopReplica(p, byClose)
		w.note(func() {
			w.processes = slices.DeleteFunc(slices.Clone(w.processes), func(other *process) bool { return other == p })
		})
	}, kindReplica)
}
