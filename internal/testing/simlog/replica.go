package simlog

import (
	"bytes"
	"context"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

type Replica struct {
	sim      *Sim
	Id       uint64
	M        raft.StateMachine
	ev       raft.Events
	onLeader func(leader, term uint64)
	epoch    uint64
	level    byte // that it speaks
	applied  int  // how many entries
	barriers uint64
	lost     uint64            // how many of its changes of the members were lost
	proposed uint64            // the highest of its own batches that has reached the log or was lost
	term     uint64            // the last one that it was told it leads
	heardBye map[uint64]uint64 // who said goodbye to it, and in which incarnation
	delays   map[uint64]heardDelays
	replay   replay

	Unreporting bool // reports no delays, as an older version

	Marked   func(io.Writer, <-chan struct{}) error // a snapshot that is still to be written
	MarkedAt int
	Cut      bool // from all others
	Mute     bool // heard by nobody, but it hears
	Paused   bool // applies nothing
	Apart    bool // takes part in the log, but its streams to other replicas pass nothing
	down     bool
	closed   chan struct{}
	applier  sync.WaitGroup
}

// Connected wants s.mu held, as all of the next do.
func (r *Replica) Connected() bool {
	_, member := r.sim.Votes[r.Id]
	return !r.down && !r.Cut && member
}

func (r *Replica) Propose(ctx context.Context, entry []byte) error {
	s := r.sim
	if s.Asked != nil {
		s.Asked(r, entry)
	}
	s.Mu.Lock()
	rng := s.fate(r, entry)
	s.Mu.Unlock()
	r.pass(ctx, s.Latency+s.nap(rng))
	s.Mu.Lock()
	r.awaitTurn(ctx, entry)
	if isClosed(r.closed) {
		s.Mu.Unlock()
		return raft.ErrClosed
	}
	if !r.Connected() || r.Mute || s.Leader == 0 {
		// It may sit in a queue and be sent when the cut is healed.
		if chance(rng, s.Faults.Late) {
			s.late(rng, entry)
		}
		s.Mu.Unlock()
		if s.leaderless(r) {
			return raft.ErrDropped
		}
		return r.giveUp(ctx)
	}
	switch {
	case chance(rng, s.Faults.Drop):
		s.Mu.Unlock()
		return r.giveUp(ctx)
	case chance(rng, s.Faults.Late):
		s.late(rng, entry)
		s.Mu.Unlock()
		return r.giveUp(ctx)
	}
	s.commit(entry)
	at := len(s.Log)
	if chance(rng, s.Faults.Duplicate) {
		s.late(rng, entry)
		if chance(rng, 0.5) {
			s.commit(entry)
		}
	}
	s.changed.broadcast()
	s.Mu.Unlock()
	return r.reach(ctx, at)
}

// awaitTurn keeps a replica's batches in order unless Faults.Delay reorders them. They come from several goroutines, and
// one that overtakes another is retried after a backoff: the Go scheduler would decide how much simulated time a call
// takes. sim.Mu is held, and released while it waits.
func (r *Replica) awaitTurn(ctx context.Context, entry []byte) {
	for _, one := range wire.Unbundle(nil, entry) {
		r.awaitTurnOf(ctx, one)
	}
}

func (r *Replica) awaitTurnOf(ctx context.Context, entry []byte) {
	var e wire.Entry
	if wire.DecodeEntry(entry, &e) != nil || e.Replica != r.Id || e.Batch <= r.proposed {
		return
	}
	s := r.sim
	for s.Faults.Delay == 0 && e.Batch > r.proposed+1 && ctx.Err() == nil && !r.down {
		changed := s.changed.next()
		s.Mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
		}
		s.Mu.Lock()
	}
	r.proposed = max(r.proposed, e.Batch)
	s.changed.broadcast()
}

func (r *Replica) pass(ctx context.Context, d time.Duration) {
	if d <= 0 {
		return
	}
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-ctx.Done():
	case <-r.closed:
	}
}

func (r *Replica) giveUp(ctx context.Context) error {
	select {
	case <-ctx.Done():
	case <-r.closed:
	}
	return raft.ErrOutcomeUnknown
}

// reach waits until the replica has applied the first n entries.
func (r *Replica) reach(ctx context.Context, n int) error {
	for {
		r.sim.Mu.Lock()
		done, changed := r.applied >= n, r.sim.changed.next()
		r.sim.Mu.Unlock()
		if done {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return raft.ErrOutcomeUnknown
		case <-r.closed:
			return raft.ErrOutcomeUnknown
		}
	}
}

func (r *Replica) Barrier(ctx context.Context) error {
	r.sim.Mu.Lock()
	r.barriers++
	rng := r.sim.Dice(fateBarrier, r.Id, r.epoch, r.barriers)
	r.sim.Mu.Unlock()
	r.pass(ctx, r.sim.Latency+r.sim.nap(rng))
	r.sim.Mu.Lock()
	ok, n := r.Connected() && !r.Mute && r.sim.Leader != 0 && !chance(rng, r.sim.Faults.Drop), len(r.sim.Log)
	r.sim.Mu.Unlock()
	if !ok {
		return r.giveUp(ctx)
	}
	return r.reach(ctx, n)
}

func (r *Replica) Leader() (uint64, uint64) {
	r.sim.Mu.Lock()
	defer r.sim.Mu.Unlock()
	return r.sim.Leader, r.sim.term
}

// SnapshotIndex implements raft.Engine: nothing is kept.
func (r *Replica) SnapshotIndex() uint64 { return 0 }

func (r *Replica) InContact() bool {
	r.sim.Mu.Lock()
	defer r.sim.Mu.Unlock()
	return r.Connected() && r.sim.Leader != 0
}

func (r *Replica) Transfer(_ context.Context, to uint64) error {
	r.sim.Mu.Lock()
	defer r.sim.Mu.Unlock()
	if !r.sim.Replicas[to].Connected() {
		return raft.ErrOutcomeUnknown
	}
	r.sim.Leader = to
	r.sim.term++
	r.sim.tell()
	r.sim.changed.broadcast()
	return nil
}

func (r *Replica) TransferTargets() (others []uint64) {
	s := r.sim
	s.Mu.Lock()
	defer s.Mu.Unlock()
	for _, id := range s.Voters() {
		if other := s.Replicas[id]; id != r.Id && other != nil && other.Connected() {
			others = append(others, id)
		}
	}
	slices.SortStableFunc(others, func(a, b uint64) int { return s.Replicas[b].applied - s.Replicas[a].applied })
	return others
}

func (r *Replica) Members() map[uint64]string {
	r.sim.Mu.Lock()
	defer r.sim.Mu.Unlock()
	members := make(map[uint64]string)
	r.sim.Peers.note(func(p *peers) {
		for id, votes := range r.sim.Votes {
			if votes {
				members[id] = p.where[id]
			}
		}
	})
	return members
}

func (r *Replica) Membership(ctx context.Context) (raft.Membership, error) {
	if err := r.Barrier(ctx); err != nil {
		return raft.Membership{}, err
	}
	s := r.sim
	s.Mu.Lock()
	defer s.Mu.Unlock()
	if s.Gone[r.Id] {
		return raft.Membership{}, raft.ErrRemovedFromGroup
	}
	m := raft.Membership{Removed: maps.Clone(s.Gone), Contacted: make(map[uint64]bool), ConfigChangeID: s.moves}
	for id, votes := range s.Votes {
		s.Peers.note(func(p *peers) {
			m.Members = append(m.Members, raft.Member{ID: id, Address: p.where[id], Zone: p.zones[id], Voting: votes, MaxLevel: s.speaks(id)})
		})
		m.Contacted[id] = s.Replicas[id] != nil
	}
	return m, nil
}

// Change is made, or lost, or made without a word.
func (r *Replica) Change(ctx context.Context, at uint64, c raft.Change) error {
	s := r.sim
	s.Mu.Lock()
	rng := s.Dice(fateChange+r.lost<<8, r.Id, at, uint64(c.Kind), c.Replica) // a retry has a fate of its own
	s.Mu.Unlock()
	r.pass(ctx, s.nap(rng))
	s.Mu.Lock()
	ok := r.Connected() && !r.Mute && s.Leader != 0 && !chance(rng, s.Faults.Drop)
	made, late := ok && at == s.moves, chance(rng, s.Faults.Late)
	if made {
		s.alterMembers(c)
	} else if !ok {
		r.lost++
	}
	s.Mu.Unlock()
	switch {
	case !ok, late:
		return r.giveUp(ctx)
	case !made:
		return raft.ErrDropped
	}
	return nil
}

func (r *Replica) close() {
	r.sim.Alter(func() {
		r.down = true
		close(r.closed)
	})
	r.applier.Wait()
}

// applyLoop applies the log as it grows, a few entries at a time, now and then by a
// snapshot in place of them.
func (r *Replica) applyLoop(closed chan struct{}) {
	defer r.applier.Done()
	s := r.sim
	for {
		s.Mu.Lock()
		if _, member := s.Votes[r.Id]; r.applied >= len(s.Log) || r.Paused || r.Cut || !member {
			changed := s.changed.next()
			s.Mu.Unlock()
			select {
			case <-changed:
				continue
			case <-closed:
				return
			}
		}
		log, applied := s.Log, r.applied
		rng := s.Dice(fateApply, r.Id, r.epoch, uint64(applied))
		entries := make([]raft.Entry, min(len(log)-applied, 1+rng.IntN(4)))
		for i := range entries {
			entries[i] = raft.Entry{Index: uint64(applied + i + 1), Cmd: log[applied+i]}
		}
		install := len(log)-applied > 4 && chance(rng, s.Faults.Snapshot)
		s.Mu.Unlock()
		switch {
		case install && s.Donor == nil:
			r.Install(log)
		case install && r.accept(applied):
		default:
			r.apply(entries)
		}
		if d := s.nap(rng); d > 0 {
			r.pass(context.Background(), d)
		}
		if isClosed(closed) {
			return
		}
	}
}

func (r *Replica) apply(entries []raft.Entry) {
	if r.sim.Reached == nil {
		r.M.Apply(entries)
		r.advance(len(entries))
		return
	}
	for i := range entries {
		r.M.Apply(entries[i : i+1])
		r.sim.Reached(r, int(entries[i].Index))
		r.advance(1)
	}
}

func (r *Replica) advance(n int) {
	r.sim.Mu.Lock()
	defer r.sim.Mu.Unlock()
	r.applied += n
	r.sim.changed.broadcast()
}

// Install brings the replica up to the end of log by a snapshot.
func (r *Replica) Install(log [][]byte) {
	r.restore(r.replay.snapshot(log), len(log))
}

// A replay keeps its state between snapshots, so that each costs only the entries since the previous one.
type replay struct {
	mu      sync.Mutex
	state   *lockfsm.FSM
	applied int
}

// snapshot returns the state at the end of log, which is a prefix of the group's log.
func (p *replay) snapshot(log [][]byte) []byte {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.state == nil || len(log) < p.applied {
		p.state, p.applied = lockfsm.New(wire.Version), 0
	}
	for _, e := range log[p.applied:] {
		p.state.ApplyAll(e, func([]lockfsm.Effect) {})
	}
	p.applied = len(log)
	return p.state.View().Bytes()
}

// accept installs the donor's snapshot, if that is newer than what was applied.
func (r *Replica) accept(applied int) bool {
	snapshot, n := r.sim.Donor()
	if n <= applied {
		return false
	}
	r.restore(snapshot, n)
	return true
}

// restore replaces the replica's state by a snapshot of the first n entries.
func (r *Replica) restore(snapshot []byte, n int) {
	if err := r.M.Restore(uint64(n), bytes.NewReader(snapshot), nil); err != nil {
		panic(err)
	}
	r.sim.Mu.Lock()
	defer r.sim.Mu.Unlock()
	r.applied = n
	r.sim.changed.broadcast()
}

// RoundTrip is unknown, since a simulated log measures none.
func (*Replica) RoundTrip() time.Duration { return 0 }
