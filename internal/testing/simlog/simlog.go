// Package simlog is a simulated log: what the nodes of a test run over in place of Raft.
package simlog

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
	"unsafe"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// A simLog is a simulated log: what the nodes of a test run over in place of Raft. It
// keeps an engine's promises and no more. Entries are committed in one order and
// applied by every replica in that order; everything else may go wrong: proposals
// are dropped, delayed, applied twice, or applied long after their proposer gave
// up; replicas lag, are cut off, and are brought up by a snapshot.
type Sim struct {
	Mu       sync.Mutex
	changed  event // anything but a stream has changed
	rewired  event // replicas may have been connected or disconnected
	seed     uint64
	tries    map[fateOf]uint64 // how often something was proposed
	Log      [][]byte
	Replicas map[uint64]*Replica
	Leader   uint64
	term     uint64
	Limbo    [][]byte // proposals whose fate is open: they may yet be committed
	Faults   Faults
	Strays   sync.WaitGroup // late proposals that will be committed by themselves

	Others []*Sim // of the other groups, if there are several: each has a log and a leader of its own
	first  uint64 // the replica that leads first
	Peers  *peers

	Votes map[uint64]bool // of each member: whether it votes
	Gone  map[uint64]bool // members that were removed
	moves uint64          // changes of the members
	Unmet uint64          // a replica that nobody has met
	Dark  uint64          // a replica to which connections neither begin nor fail

	Altered   func(c raft.Change)                   // if set, is told of each change of the members; s.mu is held
	Latency   time.Duration                         // of each proposal and read; set before a replica opens. Unlike Faults.Delay, it slows no replay of the log
	Led       func(r *Replica)                      // if set, is told before a replica is that it leads a new term; s.mu is held
	Asked     func(r *Replica, entry []byte)        // if set, is told of every proposal that a node makes
	Committed func(entry []byte)                    // if set, is told of every entry that the log gets; s.mu is held
	Reached   func(r *Replica, index int)           // if set, is told that a replica has applied so much
	Donor     func() (snapshot []byte, entries int) // if set, has the snapshots to install
}

// Faults are probabilities, and the longest delay.
type Faults struct {
	Drop, Duplicate, Late, Snapshot float64
	Delay                           time.Duration
	Stray                           time.Duration // if set, half of what is late comes within so long
}

// What befalls a proposal depends on the seed and on what it is, and not on what else
// went on before it: so a run that leaves out a step is like the one with it.
type fateOf struct{ replica, epoch, speaker, renewal, batch, op uint64 }

// Dice returns the random source for one decision.
func (s *Sim) Dice(of ...uint64) *rand.Rand {
	h := uint64(0x9e3779b97f4a7c15)
	for _, x := range of {
		h = (h ^ x) * 0xbf58476d1ce4e5b9
		h ^= h >> 29
	}
	return rand.New(rand.NewPCG(s.seed, h))
}

// What a decision is about.
const (
	fateProposal uint64 = iota + 1
	fateApply
	fateBarrier
	fateLimbo
	fateLife
	fateChange
	fateGreeting
)

// fate returns the random source for one try of a proposal. s.mu is held.
func (s *Sim) fate(r *Replica, entry []byte) *rand.Rand {
	of := fateOf{replica: r.Id, epoch: r.epoch}
	var e wire.Entry
	if several := wire.Unbundle(nil, entry); len(several) > 0 && wire.DecodeEntry(several[0], &e) == nil {
		of.speaker, of.renewal, of.batch = e.Replica, e.Renewal, e.Batch // a client speaks through many replicas
		if len(e.Commands) > 0 {
			of.op = uint64(e.Commands[0].Op)
		}
	}
	s.tries[of]++
	return s.Dice(fateProposal, of.replica, of.epoch, of.speaker, of.renewal, of.batch, of.op, s.tries[of])
}

func New(seed uint64, replicas int) *Sim {
	s := &Sim{
		seed:     seed,
		tries:    make(map[fateOf]uint64),
		Replicas: make(map[uint64]*Replica),
		Votes:    make(map[uint64]bool),
		Gone:     make(map[uint64]bool),
		Peers: &peers{InitialMembers: uint64(replicas), groups: 1, where: make(map[uint64]string), zones: make(map[uint64]string),
			left: make(map[uint64]int), disks: make(map[uint64]Disk)},
	}
	for id := uint64(1); id <= uint64(replicas); id++ {
		s.Replicas[id] = &Replica{sim: s, Id: id, down: true}
		s.Votes[id], s.Peers.where[id] = true, Address(id)
	}
	return s
}

// IDs returns the replicas in ascending order. Opened in this order, they always elect the same first leader.
func (s *Sim) IDs() []uint64 {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	return slices.Sorted(maps.Keys(s.Replicas))
}

func Address(id uint64) string { return fmt.Sprintf("sim:%d", id) }

// OpenReplica opens a replica in all groups, whose state machines these are. Opened again, it
// begins a new incarnation with an empty state, and the log is applied to it from the start.
func (s *Sim) OpenReplica(id uint64, zone string, level byte, m []raft.StateMachine, ev raft.Events) (raft.Host, raft.Identity) {
	var host host
	for i, own := range s.All(len(m)) {
		host = append(host, own.openIn(id, level, m[i], ev, func(leader, term uint64) { ev.OnLeaderChange(i, leader, term) }))
	}
	s.Peers.note(func(p *peers) { p.zones[id] = zone })
	d := s.Peers.disk(id)
	return host, raft.Identity{Epoch: host[0].epoch, DiskID: d.Storage, Initial: id <= s.Peers.InitialMembers, Replaces: d.Replaces}
}

// All returns the simulations of all groups, which are so many.
func (s *Sim) All(groups int) []*Sim {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	for len(s.Others) < groups-1 {
		initialMembers := int(s.Peers.InitialMembers)
		own := New(s.seed+uint64(len(s.Others))+1, initialMembers)
		own.first, own.Faults, own.Peers = uint64((len(s.Others)+1)%initialMembers), s.Faults, s.Peers
		s.Others = append(s.Others, own)
		s.Peers.note(func(p *peers) { p.groups++ })
	}
	return append([]*Sim{s}, s.Others...)
}

// Each does something to the simulations of all groups.
func (s *Sim) Each(f func(*Sim)) {
	for _, own := range s.All(1) {
		f(own)
	}
}

func Storage(id uint64) (s [16]byte) {
	binary.BigEndian.PutUint64(s[:], id)
	return s
}

func (s *Sim) openIn(id uint64, level byte, m raft.StateMachine, ev raft.Events, leader func(leader, term uint64)) *Replica {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	// A life of its own: calls of the former one may still be under way.
	former := s.Replicas[id]
	if former == nil { // it joins
		former = &Replica{Id: id}
	}
	r := &Replica{
		sim: s, Id: former.Id, M: m, ev: ev, onLeader: leader, epoch: former.epoch + 1, level: level,
		Cut: former.Cut, Mute: former.Mute, Paused: former.Paused, closed: make(chan struct{}),
		heardBye: make(map[uint64]uint64),
	}
	s.Replicas[r.Id] = r
	r.applier.Add(1)
	go r.applyLoop(r.closed)
	s.elect()
	return r
}

func (s *Sim) quorum() bool {
	up, voters := 0, s.Voters()
	for _, id := range voters {
		if s.Replicas[id].Connected() {
			up++
		}
	}
	return up > len(voters)/2
}

func (s *Sim) Voters() []uint64 {
	voters := make([]uint64, 0, len(s.Votes))
	for id, votes := range s.Votes {
		if votes {
			voters = append(voters, id)
		}
	}
	slices.Sort(voters)
	return voters
}

// elect makes sure that a connected replica leads if there is a quorum, and tells
// everyone. s.mu is held.
func (s *Sim) elect() {
	defer s.changed.broadcast()
	defer s.rewired.broadcast()
	for _, id := range slices.Sorted(maps.Keys(s.Gone)) { // who can be told is
		if r := s.Replicas[id]; r != nil && !r.down && !r.Cut && !r.Mute && !r.Paused && s.Peers.Removed(id) {
			r.ev.OnFailure(raft.ErrRemoved)
		}
	}
	if !s.quorum() {
		s.Leader = 0
		return
	}
	if s.Leader == 0 || !s.Replicas[s.Leader].Connected() || !s.Votes[s.Leader] {
		s.newLeader(0)
		return
	}
	s.tell()
}

// newLeader lets another replica lead than except. s.mu is held.
func (s *Sim) newLeader(except uint64) {
	voters := s.Voters()
	n := uint64(len(voters))
	for i := range n {
		id := voters[(s.first+i)%n]
		if id != except && s.Replicas[id].Connected() {
			s.Leader = id
			break
		}
	}
	s.Lead(s.Leader)
}

// Lead makes a replica the leader of the next term. s.mu is held.
func (s *Sim) Lead(id uint64) {
	s.Leader = id
	s.term++
	s.tell()
	// What was under way is committed by the new leader, or is not.
	for i, e := range s.Limbo {
		if s.Dice(fateLimbo, s.term, uint64(i)).IntN(2) == 0 {
			s.commit(e)
		}
	}
	s.Limbo = nil
}

// commit appends an entry to the log. s.mu is held.
func (s *Sim) commit(entry []byte) {
	s.Log = append(s.Log, entry)
	if s.Committed != nil {
		s.Committed(entry)
	}
}

// tell announces who leads, in the order in which leaders come and go: the node
// never calls the engine with a lock of its own held. s.mu is held.
func (s *Sim) tell() {
	for _, r := range s.inOrder() {
		if r.Connected() {
			if s.Led != nil && s.Leader == r.Id && s.term != r.term {
				r.term = s.term
				s.Led(r)
			}
			r.onLeader(s.Leader, s.term)
		}
	}
}

// inOrder returns the replicas by id, so that they are told in the same order in every run. s.mu is held.
func (s *Sim) inOrder() []*Replica {
	return slices.SortedFunc(maps.Values(s.Replicas), func(a, b *Replica) int { return cmp.Compare(a.Id, b.Id) })
}

// AlterAll changes the simulations of all groups in the same way.
func (s *Sim) AlterAll(f func(s *Sim)) {
	s.Each(func(s *Sim) { s.Alter(func() { f(s) }) })
}

// Alter changes the simulation of one group.
func (s *Sim) Alter(f func()) {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	f()
	s.elect()
}

// Length is how many entries the log has.
func (s *Sim) Length() int {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	return len(s.Log)
}

func (s *Sim) Cut(ids ...uint64) {
	s.AlterAll(func(s *Sim) {
		for _, id := range ids {
			s.Replicas[id].Cut = true
		}
	})
}

func (s *Sim) Heal() {
	s.AlterAll(func(s *Sim) {
		for _, r := range s.Replicas {
			r.Cut, r.Mute, r.Paused = false, false, false
		}
	})
}

func (s *Sim) Pause(id uint64, paused bool) {
	s.AlterAll(func(s *Sim) { s.Replicas[id].Paused = paused })
}

func (s *Sim) Mute(id uint64, mute bool) {
	s.AlterAll(func(s *Sim) { s.Replicas[id].Mute = mute })
}

// Forget lets go of the entries, once every replica has applied them. No replica may
// be opened again after that.
func (s *Sim) Forget() {
	s.Alter(func() {
		clear(s.Log)
		s.tries = make(map[fateOf]uint64)
	})
}

// LogSize is what the log itself takes once forget was called, in bytes.
func (s *Sim) LogSize() uint64 {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	return uint64(cap(s.Log)) * uint64(unsafe.Sizeof(s.Log[0]))
}

// Has tells whether a replica was ever opened.
func (s *Sim) Has(id uint64) bool {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	return s.Replicas[id] != nil
}

// Memberships tells of how many groups a replica is a member, and from how many it was
// removed.
func (s *Sim) Memberships(id uint64) (in, out int) {
	s.Each(func(s *Sim) {
		s.Mu.Lock()
		defer s.Mu.Unlock()
		if _, member := s.Votes[id]; member {
			in++
		}
		if s.Gone[id] {
			out++
		}
	})
	return in, out
}

func (s *Sim) MoveLeader() {
	s.Alter(func() { s.newLeader(s.Leader) })
}

// chance is a coin that falls on true with probability p.
func chance(rng *rand.Rand, p float64) bool { return rng.Float64() < p }

// nap is a delay up to the longest one.
func (s *Sim) nap(rng *rand.Rand) time.Duration {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	if s.Faults.Delay <= 0 {
		return 0
	}
	return time.Duration(rng.Int64N(int64(s.Faults.Delay)))
}

// late leaves the fate of a proposal open: a new leader may commit it, or it comes
// by itself, whatever its proposer did meanwhile. s.mu is held.
func (s *Sim) late(rng *rand.Rand, entry []byte) {
	if s.Faults.Stray <= 0 || chance(rng, 0.5) {
		s.Limbo = append(s.Limbo, entry)
		return
	}
	d := time.Duration(rng.Int64N(int64(s.Faults.Stray)))
	s.Strays.Go(func() {
		<-time.After(d)
		s.Alter(func() {
			if s.quorum() {
				s.commit(entry)
			}
		})
	})
}

func (s *Sim) leaderless(r *Replica) bool {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	return r.Connected() && s.Leader == 0
}

// alterMembers wants s.mu held.
func (s *Sim) alterMembers(c raft.Change) {
	s.moves++
	switch c.Kind {
	case raft.AddMember:
		s.Votes[c.Replica] = false
	case raft.PromoteMember:
		s.Votes[c.Replica] = true
	case raft.RemoveMember:
		delete(s.Votes, c.Replica)
		s.Gone[c.Replica] = true
		s.Peers.note(func(p *peers) { p.left[c.Replica]++ })
	}
	if s.Altered != nil {
		s.Altered(c)
	}
	s.elect()
	for _, r := range s.inOrder() {
		if r.Connected() {
			r.ev.OnMembershipChange()
		}
	}
}

// speaks is the level that a replica's latest life said, if it was ever connected to any.
// s.mu is held.
func (s *Sim) speaks(id uint64) int {
	if r := s.Replicas[id]; r != nil {
		return int(r.level)
	}
	return 0
}

// CatchUp brings a replica that was paused up by a snapshot.
func (s *Sim) CatchUp(id uint64) {
	s.Mu.Lock()
	log := s.Log
	s.Mu.Unlock()
	s.Replicas[id].Install(log)
	s.Pause(id, false)
}

func (s *Sim) MovesMade() uint64 {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	return s.moves
}

// Entries are those of the log.
func (s *Sim) Entries() [][]byte {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	return s.Log
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
