package simlog

import (
	"context"
	"errors"
	"maps"
	"sync"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// A simHost has a replica's part in each group.
type host []*Replica

func (h host) Group(i int) raft.Engine { return h[i] }

// AnnounceAddress tells everybody at once.
func (h host) AnnounceAddress(_ context.Context, replica uint64, address string) error {
	h[0].sim.Peers.note(func(p *peers) { p.where[replica] = address })
	return nil
}

// Alive takes a few delays, as greetings do, and the log goes on meanwhile.
func (h host) Alive(ctx context.Context, replicas []uint64) map[uint64]bool {
	s := h[0].sim
	h[0].pass(ctx, 5*s.nap(s.Dice(fateGreeting, h[0].Id, uint64(s.Length()))))
	s.Mu.Lock()
	defer s.Mu.Unlock()
	alive := map[uint64]bool{h[0].Id: true}
	for _, id := range replicas {
		if other := s.Replicas[id]; other != nil && !other.down && !other.Cut && !h[0].Cut {
			alive[id] = true
		}
	}
	return alive
}

// PeerLists finds nobody, since a simulated log has no addresses to ask.
func (h host) PeerLists(context.Context) map[uint64][]string { return nil }

// PeerReady likewise finds nobody.
func (h host) PeerReady(context.Context, func()) bool { return false }

// simPeers is what replicas know of each other beside the logs of the groups.
type peers struct {
	mu             sync.Mutex // after that of any sim
	InitialMembers uint64
	groups         int
	where          map[uint64]string // addresses
	zones          map[uint64]string // in which each says that it is
	left           map[uint64]int    // from how many groups each was removed
	disks          map[uint64]Disk   // those that were mounted
}

func (p *peers) note(f func(*peers)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f(p)
}

// Removed tells whether a replica was removed from all groups.
func (p *peers) Removed(id uint64) (yes bool) {
	p.note(func(p *peers) { yes = p.left[id] == p.groups })
	return yes
}

// DeclineLeadership has nothing to wait for: a transfer takes no time.
func (h host) DeclineLeadership(context.Context) {}

func (h host) AnnounceLeave() {
	s := h[0].sim
	s.Mu.Lock()
	defer s.Mu.Unlock()
	for _, other := range s.inOrder() {
		if other.Id != h[0].Id && h[0].Connected() && other.Connected() {
			other.heardBye[h[0].Id] = h[0].epoch
			other.ev.OnPeerLeft()
		}
	}
}

func (h host) LeftGracefully() map[uint64]bool {
	s := h[0].sim
	s.Mu.Lock()
	defer s.Mu.Unlock()
	gone := make(map[uint64]bool)
	for id, epoch := range h[0].heardBye {
		gone[id] = s.Replicas[id].epoch == epoch
	}
	return gone
}

// DiskIDs are those of all: everybody has met everybody.
func (h host) DiskIDs() (seen, paired map[uint64][16]byte) {
	s := h[0].sim
	s.Mu.Lock()
	defer s.Mu.Unlock()
	seen = make(map[uint64][16]byte)
	for id := range s.Replicas {
		if id != s.Unmet {
			seen[id] = s.Peers.disk(id).Storage
		}
	}
	return seen, seen
}

func (h host) Close() error {
	for _, r := range h {
		r.close()
	}
	return nil
}

// Observe knows the addresses of the replicas whose disks were mounted.
func (h host) Observe() raft.Observation {
	r := h[0]
	o := raft.Observation{Voters: maps.Clone(r.Members()), Contacts: make(map[uint64]raft.Contact), Addresses: make(map[uint64]string), FeatureLevels: make(map[uint64]byte)}
	r.sim.Mu.Lock()
	defer r.sim.Mu.Unlock()
	r.sim.Peers.note(func(p *peers) {
		o.Zones = maps.Clone(p.zones)
		for id := range p.disks {
			o.Addresses[id] = p.where[id]
		}
	})
	for id, other := range r.sim.Replicas {
		if id != r.Id && r.Connected() && other.Connected() {
			o.FeatureLevels[id] = other.level
		}
	}
	for id := range o.Voters {
		if _, connected := o.FeatureLevels[id]; id != r.Id && !connected {
			o.Contacts[id] = raft.Contact{Ago: -1, Err: errCutOff}
		}
	}
	return o
}

var errCutOff = errors.New("cut off")
