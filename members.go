package quorumlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/raft"
	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// A Member is a replica of the cluster, as the log records it.
type Member struct {
	ID        uint64
	Address   string // where the other replicas dial it; empty if this replica does not know it
	Zone      string // its Options.Zone
	Voting    bool   // it has a vote, and counts for a majority
	NonVoting bool   // its Options.NonVoting: it is never given a vote
	MaxLevel  int    // the highest feature level that it supported when this replica last met it; 0 if unknown: see Status.Level

	// Deprecated: Use NonVoting. Only Node.Members sets it.
	NoVote bool
	// Deprecated: Use Status.Groups. Only Node.Members sets it.
	Leader bool
}

// Members returns the replicas of the cluster in the order of their ids. It is
// linearizable: it shows every change that was complete before the call. Addresses, and
// what the replicas report about themselves, are as this replica knows them. Status.Groups
// has the leaders. With AllowStale it shows those with a vote. Errors match ErrClosed, or ctx's error when ctx ended first: see
// ErrNoQuorum.
func (a *Admin) Members(ctx context.Context) ([]Member, error) {
	if a.n.up != nil {
		return fetch[[]Member](ctx, a.n, question{What: askMembers})
	}
	if err := checkCtx(ctx); err != nil {
		return nil, err
	}
	var m raft.Membership
	if g := a.n.groups[0]; stale(ctx) {
		for id, address := range g.engine.Members() {
			m.Members = append(m.Members, raft.Member{ID: id, Address: address, Zone: a.n.host.Zone(id), Voting: true})
		}
	} else if known, err := g.membership(ctx); err != nil {
		return nil, err
	} else {
		m = known
	}
	var all []Member
	for _, x := range m.Members {
		all = append(all, Member{ID: x.ID, Address: x.Address, Zone: x.Zone, Voting: x.Voting, NonVoting: x.NonVoting, MaxLevel: x.MaxLevel})
	}
	slices.SortFunc(all, func(a, b Member) int { return cmp.Compare(a.ID, b.ID) })
	return all, nil
}

// pairLevel is the feature level from which the log says to which storage a replica id belongs.
const pairLevel = 4

// unpaired returns the pairs that the group's log could have, and has not: a member without a vote
// receives nothing before the log says to which storage its id belongs. The first group
// decides, by whom its leader has met, and the others follow it: the log of each must have the
// pair before it gives the vote, and two leaders may have met two storages.
func (g *group) unpaired() (missing []wire.Paired) {
	seen, paired := g.n.host.Storages()
	if g.index > 0 {
		seen = paired
	}
	g.fsm.view(func(state lockfsm.View) {
		if state.Level() < pairLevel {
			return
		}
		named := state.Storages()
		for id, storage := range seen {
			if _, ok := named[id]; !ok {
				missing = append(missing, wire.Paired{Replica: id, Storage: storage})
			}
		}
	})
	return missing
}

// pair proposes the pairs of members that the log has not. This replica comes first: who joins listens
// to nobody whom it does not know by a pair.
func (g *group) pair() {
	n, missing := g.n, g.unpaired()
	if len(missing) == 0 {
		return
	}
	ctx, cancel := n.clk.WithTimeout(n.ctx, n.opts.ElectionTimeout)
	defer cancel()
	m, err := g.engine.Membership(ctx)
	if err != nil {
		n.log.Debug("members unknown", "err", err)
		return
	}
	missing = slices.DeleteFunc(missing, func(p wire.Paired) bool { return m.Member(p.Replica) == nil })
	own := func(p wire.Paired) int {
		if p.Replica == n.opts.ReplicaID {
			return 0
		}
		return 1
	}
	slices.SortFunc(missing, func(a, b wire.Paired) int { return cmp.Or(own(a)-own(b), cmp.Compare(a.Replica, b.Replica)) })
	var e wire.Entry
	for _, p := range missing {
		e.Commands = append(e.Commands, wire.Command{Op: wire.Pair, Replica: p.Replica, More: &wire.More{Storage: p.Storage}})
	}
	if len(e.Commands) > 0 {
		g.propose(g.termNow(), n.encode(e))
	}
}

// mayVote returns an error unless the group's log names the storage of this replica, or is of a
// level at which it names none. Whoever counts the vote has applied that entry before.
func (g *group) mayVote() (err error) {
	g.fsm.view(func(state lockfsm.View) {
		switch storage, paired := state.Storages()[g.n.opts.ReplicaID]; {
		case state.Level() < pairLevel:
		case !paired:
			err = fmt.Errorf("%w: the log does not name the storage of replica %d yet", raft.ErrDropped, g.n.opts.ReplicaID)
		case storage != g.n.storage:
			err = fmt.Errorf("%w: by the log replica id %d belongs to storage %x, and this is storage %x", ErrWiped, g.n.opts.ReplicaID, storage, g.n.storage)
		}
	})
	return err
}

// levelLoop raises the feature level of the groups that this replica leads, once every
// replica speaks a higher one. It ends when this process speaks no higher one than is in
// force. The cluster's id comes with a level, so it starts the loop for that.
func (n *Node) levelLoop() {
	n.loops.Go(n.identityLoop)
	for n.later(n.opts.ElectionTimeout) {
		if !slices.ContainsFunc(n.groups, (*group).mayRise) {
			return
		}
		for _, g := range n.leading() {
			if g.mayRise() {
				g.raise()
			}
		}
	}
}

// awaitLevel returns an error if the group lacks the level that a feature needs. It waits in a new cluster, which
// reaches the level soon.
func (g *group) awaitLevel(ctx context.Context, need byte, feature string) error {
	n := g.n
	for {
		switch level := g.level(); {
		case level >= need:
			return nil
		case n.err() != nil:
			return n.err()
		case ctx.Err() != nil:
			return noAnswer(ctx.Err(), n.groups)
		case n.ready() && n.age() > 2*ttlElections*n.opts.ElectionTimeout:
			return fmt.Errorf("%w: the cluster has feature level %d, and %s need %d: upgrade all replicas, and start those that are down", ErrFormat, level, feature, need)
		}
		n.later(n.opts.ElectionTimeout/10, ctx.Done())
	}
}

func (g *group) mayRise() bool { return g.level() < g.n.opts.level }

// raise raises the group's level, or says who holds it back.
func (g *group) raise() {
	next, behind, err := g.nextLevel()
	switch {
	case err != nil:
		g.n.log.Debug("members unknown", "err", err)
	case len(behind) == 0:
		g.propose(g.termNow(), g.n.encodeOf(next, wire.Entry{}))
	case !slices.Equal(behind, g.holdingBack):
		g.holdingBack = behind
		g.n.log.Info("the feature level waits for replicas that are down or of an older version",
			"level", g.level(), "replicas", behind)
	}
}

// nextLevel returns the highest level that every replica speaks, those that do not
// vote too, or which of them speak no more than what is in force. Of one that is not
// connected nothing is known: it may come back as what it was.
func (g *group) nextLevel() (next byte, behind []uint64, err error) {
	ctx, cancel := g.n.clk.WithTimeout(g.n.ctx, g.n.opts.ElectionTimeout)
	defer cancel()
	m, err := g.engine.Membership(ctx)
	if err != nil {
		return 0, nil, err
	}
	now := g.level()
	speak := maps.Clone(g.n.host.Levels())
	next, speak[g.n.opts.ReplicaID] = g.n.opts.level, g.n.opts.level
	for _, member := range m.Members {
		if speak[member.ID] <= now {
			behind = append(behind, member.ID)
		}
		next = min(next, speak[member.ID])
	}
	slices.Sort(behind)
	return next, behind, nil
}

// resignLoop sees to it that this replica does not lead once it has stopped at a level
// that it does not know: it would end nobody's session. It goes on voting and keeping the
// log, until it is closed.
func (n *Node) resignLoop() {
	<-n.ctx.Done()
	for errors.Is(n.err(), ErrFormat) && n.open.Err() == nil {
		for _, g := range n.leading() {
			g.resign()
		}
		again := n.clk.Timer(n.opts.ElectionTimeout / 2)
		select {
		case <-again.C:
		case <-n.open.Done():
		}
		again.Stop()
	}
}

// resign asks the other replicas in turn to lead.
func (g *group) resign() {
	for _, id := range g.engine.Successors() {
		if leader, _ := g.engine.Leader(); leader != g.n.opts.ReplicaID {
			return
		}
		ctx, cancel := context.WithTimeout(g.n.open, g.n.opts.ElectionTimeout/2)
		_ = g.engine.Transfer(ctx, id) // or the next one
		cancel()
	}
}

// groupOf returns the group of a name.
func (n *Node) groupOf(name string) *group {
	if len(n.groups) == 1 {
		return n.groups[0]
	}
	return n.groups[groupOf(name, len(n.groups))]
}

// groupOf returns to which of so many groups a name belongs, which may never be another
// one. The hash is mixed once more, since its lower bits tell the page of the group's
// table, and the upper ones the place in that page's index: within a group they are to
// be any.
func groupOf(name string, groups int) int {
	mixed := lockfsm.Hash(name) * 0x9e3779b1 // 2^32 divided by the golden ratio
	return int(uint64(mixed) * uint64(groups) >> 32)
}

// atOnce does something for several groups, and returns the first error.
func atOnce(groups []*group, do func(*group) error) error {
	var all errgroup.Group
	for _, g := range groups {
		all.Go(func() error { return do(g) })
	}
	return all.Wait()
}

// onLeader notes who leads. Calls that wait for an answer of the former leader try
// again at once.
func (g *group) onLeader(replica, term uint64) {
	g.n.mu.Lock()
	defer g.n.mu.Unlock()
	if replica == g.leader && term == g.term {
		return
	}
	g.n.stats.led(g.leader, replica)
	if replica != 0 && g.index == 0 && g.n.up == nil && g.n.opts.slot == nil {
		g.n.log.Info("leader", "replica", replica, "term", term)
	}
	if g.leader, g.term = replica, term; replica != 0 && g.n.up == nil {
		g.n.outage.Store(nil)
	}
	if replica == 0 && g.n.quorum != nil {
		nudge(g.n.quorum.leaderless)
	}
	g.tellLeaderLocked()
	if g.leadsLocked() {
		g.monitor.Lead(g.n.clk.Now())
		nudge(g.n.led)
	} else {
		g.monitor.Follow()
	}
	if replica != 0 {
		g.termStop()
		g.termCtx, g.termStop = context.WithCancel(g.n.ctx)
	}
}

// tellLeaderLocked tells all clients. n.mu is held.
func (g *group) tellLeaderLocked() {
	for _, s := range g.n.served {
		s.putLocked(outgoing{frame: g.leaderFrameLocked()})
	}
}

func (g *group) leaderFrameLocked() []byte {
	l := leaderNotice{Group: g.index, Replica: g.leader, Term: g.term}
	if outage := g.n.outage.Load(); outage != nil {
		l.Missing = outage.Health.Summary
	}
	return jsonFrame(frameLeader, l)
}

// leadsLocked reports whether this replica leads the group. n.mu is held.
func (g *group) leadsLocked() bool { return g.leader == g.n.opts.ReplicaID }

// hear returns a channel that is closed at the next ring.
func (b *bell) hear() <-chan struct{} {
	for {
		if c := b.rung.Load(); c != nil {
			return *c
		}
		if c := make(chan struct{}); b.rung.CompareAndSwap(nil, &c) {
			return c
		}
	}
}

func (b *bell) ring() {
	if b.rung.Load() != nil {
		if c := b.rung.Swap(nil); c != nil {
			close(*c)
		}
	}
}

// age is how long ago the node was opened. It is never 0.
func (n *Node) age() time.Duration { return n.clk.Since(n.start) }

// level returns the feature level in force, as this replica has applied it.
func (g *group) level() (level byte) {
	g.fsm.view(func(state lockfsm.View) { level = state.Level() })
	return level
}

// nudge puts a token in a channel that has room for one.
func nudge(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// minRing is the length of the shortest ring.
const minRing = 8

func (t *claimTable) len() int { return t.n }

// place returns a number's place in the ring.
func (t *claimTable) place(seq uint64) **claim { return &t.ring[seq&uint64(len(t.ring)-1)] }

// get returns the claim of a number, or nil.
func (t *claimTable) get(seq uint64) *claim {
	if t.n == 0 {
		return nil
	}
	if c := *t.place(seq); c != nil && c.seq == seq {
		return c
	}
	return t.old[seq]
}

// add adds a claim, whose number is new.
func (t *claimTable) add(c *claim) {
	switch size := len(t.ring); {
	case size == 0:
		t.resize(minRing)
	case size > minRing && t.n < size/8:
		t.resize(size / 2)
	case t.n >= size/2 && *t.place(c.seq) != nil:
		t.resize(2 * size)
	}
	t.n++
	t.put(c)
}

func (t *claimTable) put(c *claim) {
	p := t.place(c.seq)
	if before := *p; before != nil {
		if before.seq > c.seq {
			before, c = c, before
		}
		if t.old == nil {
			t.old = make(map[uint64]*claim)
		}
		t.old[before.seq] = before
	}
	*p = c
}

func (t *claimTable) resize(size int) {
	before := t.ring
	t.ring = make([]*claim, size)
	for _, c := range before {
		if c != nil {
			t.put(c)
		}
	}
}

// remove removes the claim of a number, if there is one.
func (t *claimTable) remove(seq uint64) {
	if t.get(seq) == nil {
		return
	}
	t.n--
	if p := t.place(seq); *p != nil && (*p).seq == seq {
		*p = nil
	} else if delete(t.old, seq); len(t.old) == 0 {
		t.old = nil // a map keeps the room that it once needed
	}
}

// replace puts a claim in the place of the one that has its number.
func (t *claimTable) replace(c *claim) {
	if p := t.place(c.seq); *p != nil && (*p).seq == c.seq {
		*p = c
	} else {
		t.old[c.seq] = c
	}
}

// all yields the claims in any order. They may be removed or replaced meanwhile, and none added.
func (t *claimTable) all() iter.Seq[*claim] {
	return func(yield func(*claim) bool) {
		for _, c := range t.ring {
			if c != nil && !yield(c) {
				return
			}
		}
		for _, c := range t.old {
			if !yield(c) {
				return
			}
		}
	}
}

// leading returns the groups that this replica leads.
func (n *Node) leading() (groups []*group) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, g := range n.groups {
		if g.leadsLocked() {
			groups = append(groups, g)
		}
	}
	return groups
}

// membership is a look at the membership of a group that is linearizable.
func (g *group) membership(ctx context.Context) (m raft.Membership, err error) {
	left := false
	err = g.inquire(ctx, func(try context.Context) (err error) {
		m, err = g.engine.Membership(try)
		if left = errors.Is(err, raft.ErrLeft); left {
			return nil
		}
		return err
	})
	if left {
		return m, raft.ErrLeft
	}
	return m, err
}

// slotOf returns to which slot a name belongs.
func slotOf(name string) int { return groupOf(name, fastSlots) }

// splitGroup returns which group a frame is about, and what it says.
func (n *Node) splitGroup(frame []byte) (*group, []byte, error) {
	if len(frame) < 2 || int(frame[1]) >= len(n.groups) {
		return nil, nil, fmt.Errorf("%w: no such group", errLink)
	}
	return n.groups[frame[1]], frame[2:], nil
}

func (n *Node) outgrew(client sessions.ID) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return client.Replica < n.self.Replica
}
