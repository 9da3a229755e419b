package client

import (
	"context"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/protocol/mux"
)

// retryElections is after how many election timeouts a client looks for an owner again, or moves a link again.
const retryElections = 10

// maxMisses is how often it does so by itself. The owner may be at none of its addresses.
const maxMisses = 3

// A carrier is a connection to a replica that carries links to slots: the client's own link, or one made for that purpose.
type carrier struct {
	*mux.Conn
	out     *outbox
	replica uint64
}

// carriers choose the way of a client's links to slots. The best one goes straight to the owner, and any other replica relays.
// The choice affects only speed: each link is checked by itself, however it is carried.
type carriers struct {
	u *Client // of the strict tier

	mu        sync.Mutex // taken before Env.Mu
	all       []*carrier // the newest first
	routes    [shard.Slots]slotRoute
	exploring int            // dials under way
	misses    int            // explorations in a row after which a link was relayed
	changed   proc.Broadcast // rings when one of them ends
	explored  time.Duration  // when that ended last, as Env.Age counts; 0 for never
}

// A slotRoute is what a client knows of the way to one slot.
type slotRoute struct {
	owner    uint64        // as last heard; 0 if unknown
	link     *slotLink     // the last one that was welcomed; nil once it is closed
	used     bool          // an attempt was made
	attempts int           // since then
	silent   *carrier      // over which that link timed out
	moved    time.Duration // when a link was last closed for a better way; 0 for never
}

// add has a connection carry links from now on. The caller reads it, and closes the carrier when it ends. idleTimeout is as in
// mux.Config.
func (cs *carriers) add(replica uint64, out *outbox, idleTimeout time.Duration) *carrier {
	c := &carrier{replica: replica, out: out, Conn: mux.New(mux.Config{
		Send: out.Send, Close: out.Close, IdleTimeout: idleTimeout,
		Go:        func(f func()) bool { return cs.u.Manager.Go(f) },
		MaxUnread: math.MaxInt, // an excerpt may have any size
	})}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.all = slices.Insert(slices.DeleteFunc(cs.all, (*carrier).Closed), 0, c)
	for slot := range cs.routes {
		cs.improveLocked(slot)
	}
	return c
}

// usableLocked returns the carriers that answer, those to the owner of a slot first.
func (cs *carriers) usableLocked(owner uint64) (usable []*carrier) {
	for _, c := range cs.all {
		switch {
		case c.Closed() || c.AckWait() > cs.u.Manager.ElectionTimeout/2:
		case c.replica == owner:
			usable = slices.Insert(usable, 0, c)
		default:
			usable = append(usable, c)
		}
	}
	return usable
}

// choose returns the carrier for the next attempt to link to a slot, or nil for a connection of its own. Attempts take the
// carriers in turn, and then the next address, since a relay may be unable to reach the owner.
func (cs *carriers) choose(slot int) *carrier {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	r := &cs.routes[slot]
	ways := slices.DeleteFunc(cs.usableLocked(r.owner), func(c *carrier) bool { return c == r.silent })
	if r.silent != nil { // all connections may have fallen silent together, as after a change of the network
		ways = slices.Insert(ways, min(1, len(ways)), nil)
	} else if len(ways) < max(cs.addresses(), 2) {
		ways = append(ways, nil)
	}
	turn := r.attempts
	r.used = true
	if r.attempts++; r.attempts > 2*IllAttempts { // that is too long ago to matter
		r.silent = nil
	}
	return ways[turn%len(ways)]
}

func (cs *carriers) addresses() int {
	if count := cs.u.home.route.Addresses; count != nil {
		return count()
	}
	return 1
}

// noteOwners notes who owns the slots, as a replica has said. What the welcome of a link that still works said is newer.
func (cs *carriers) noteOwners(owners []uint64) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for slot, owner := range owners[:min(len(owners), shard.Slots)] {
		if r := &cs.routes[slot]; r.link == nil && owner != 0 {
			r.owner = owner
		}
	}
}

// welcomed notes that the owner of a slot has answered over a link.
func (cs *carriers) welcomed(l *slotLink, owner uint64) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	r := &cs.routes[l.slot]
	r.owner, r.link, r.attempts, r.silent = owner, l, 0, nil
	cs.improveLocked(l.slot)
	cs.exploreLocked(owner)
}

// timedOut keeps the next attempts off the carrier of a link that has fallen silent.
func (cs *carriers) timedOut(l *slotLink) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.routes[l.slot].silent = l.over
}

func (cs *carriers) closed(l *slotLink) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if l.move != nil {
		l.move.Stop()
	}
	if r := &cs.routes[l.slot]; r.link == l {
		r.link = nil
	}
}

// improveLocked has the link to a slot closed soon if the next one would take a better way. It keeps its holds, as over any new link.
func (cs *carriers) improveLocked(slot int) {
	r := &cs.routes[slot]
	l := r.link
	if l == nil || l.move != nil || l.over != nil && l.over.replica == r.owner {
		return
	}
	if ways := cs.usableLocked(r.owner); len(ways) == 0 || l.over != nil && ways[0].replica != r.owner {
		return
	}
	hr := cs.u.Manager
	wait := max(hr.ElectionTimeout/4, 2*backoff.DefaultMax) // a link that ends sooner is followed by a pause
	if r.moved != 0 {
		wait = max(wait, r.moved+retryElections*hr.ElectionTimeout-hr.Age())
	}
	r.moved = hr.Age() + wait
	l.move = hr.Clock.AfterFunc(wait, func() {
		l.moving.Store(true)
		l.Close()
	})
}

func (cs *carriers) reachesLocked(replica uint64) bool {
	return slices.ContainsFunc(cs.usableLocked(replica), func(c *carrier) bool { return c.replica == replica })
}

// exploreLocked tries all addresses if no carrier leads to a replica, since only its answer tells which one is at an address.
// It keeps a carrier to each. Those that no link uses end by themselves.
func (cs *carriers) exploreLocked(replica uint64) {
	hr := cs.u.Manager
	if cs.exploring > 0 || cs.explored != 0 && hr.Age()-cs.explored < retryElections*hr.ElectionTimeout ||
		replica == 0 || !cs.u.multiplexes.Load() || cs.addresses() < 2 || cs.reachesLocked(replica) {
		return
	}
	try := func() {
		if err := cs.dial(); err != nil {
			hr.Log.Debug("no direct connection for the fast tier", "err", err)
		}
		cs.mu.Lock()
		defer cs.mu.Unlock()
		cs.exploring, cs.explored = cs.exploring-1, hr.Age()
		cs.changed.Notify()
		if cs.exploring == 0 && cs.misses < maxMisses {
			cs.misses++
			hr.Clock.AfterFunc(retryElections*hr.ElectionTimeout, cs.exploreAgain)
		}
	}
	for range min(cs.addresses(), assumedAddresses) {
		if hr.Go(try) {
			cs.exploring++
		}
	}
}

// exploreAgain follows an exploration while links are still relayed: an overloaded replica may have answered too late.
func (cs *carriers) exploreAgain() {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for slot := range cs.routes {
		if r := &cs.routes[slot]; r.link != nil {
			cs.exploreLocked(r.owner)
		}
	}
	if cs.exploring == 0 {
		cs.misses = 0
	}
}

// awaitOwner gives the first link to a slot a moment to find its owner: a relayed one would have to be made again. Later links
// do not wait, since they may have holds.
func (cs *carriers) awaitOwner(ctx context.Context, slot int) {
	hr, r := cs.u.Manager, &cs.routes[slot]
	for until := hr.Age() + hr.ElectionTimeout/2; hr.Age() < until && ctx.Err() == nil; {
		changed := cs.changed.Wait()
		cs.mu.Lock()
		first := !r.used
		if first {
			cs.exploreLocked(r.owner)
		}
		waits := first && cs.exploring > 0 && !cs.reachesLocked(r.owner)
		cs.mu.Unlock()
		if !waits || !hr.Sleep(until-hr.Age(), changed, ctx.Done()) {
			return
		}
	}
}

// dial makes a carrier to the next address, unless there is one to its replica.
func (cs *carriers) dial() error {
	u, hr, r := cs.u, cs.u.Manager, cs.u.home.now.Load()
	ctx, cancel := context.WithTimeout(hr.Ctx, retryElections*hr.ElectionTimeout) // nobody waits for it
	defer cancel()
	s, err := u.home.dialSlots(ctx)
	if err != nil {
		return err
	}
	stop := context.AfterFunc(ctx, s.Close)
	v, err := greetCarrier(s, r)
	cs.mu.Lock()
	known := cs.reachesLocked(v.Replica)
	cs.mu.Unlock()
	if !stop() || err != nil || known {
		s.Close()
		return err
	}
	c := cs.add(v.Replica, newOutbox(u.metered.Stream(s)), limits.FastIdleElections*hr.ElectionTimeout)
	if !hr.Go(func() {
		defer context.AfterFunc(r.left, c.Close)()
		c.Serve(hr.Ctx, c.out.Receive)
	}) {
		c.Close()
	}
	return nil
}

// greetCarrier asks a replica to carry links. One of an older version or another cluster does not vouch.
func greetCarrier(s link.Stream, r *residence) (v protocol.ClusterConfirmation, err error) {
	if err := s.Send(protocol.JSONFrame(protocol.FrameMux, protocol.SlotHello{Cluster: &r.cluster, Secret: r.secret})); err != nil {
		return v, err
	}
	frame, err := s.Receive()
	if err != nil {
		return v, err
	}
	if len(frame) == 0 || frame[0] != protocol.FrameCluster {
		return v, fmt.Errorf("the replica carries no links of a client of %s", r.cluster)
	}
	return v, protocol.ReadJSON(frame, &v)
}
