package quorumlock

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/logqueue"
	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// flushTime is how long the end of a node waits for a Logger that is slow.
const flushTime = time.Second

// Shutdown ends the node cleanly. It closes every session, so that the next waiters get
// their locks at once, transfers leadership, tells the other replicas that this one stops,
// and then calls Close. If ctx ends before the cluster has confirmed the end of the
// sessions, the node is closed all the same, and the error matches ctx's error (see
// ErrNoQuorum): the locks are then free within the TTL.
//
// Shutdown does not wait for the impossible, and returns no error for it: when too many
// replicas are down or have shut down for a majority, or when no majority was heard for the
// TTL, after which the locks are free anyway. So all replicas can be stopped at the same
// time. Their locks are free once they run again, at the latest after the TTL.
func (n *Node) Shutdown(ctx context.Context) error {
	if ctx == nil {
		return errNil("ctx")
	}
	if n.fast != nil {
		n.fast.leave(ctx)
	}
	deserted, err := n.closeSessions(ctx)
	if err == nil && !deserted {
		n.handOver(ctx)
	}
	n.host.Goodbye() // also when ctx has ended: it is short, and spares the others a wait
	return errors.Join(err, n.Close())
}

// Close stops the node at once. Its holds are lost, its calls return ErrClosed, and no
// goroutine of it is left when Close returns. The cluster is not told: the locks are free
// within the TTL, or when this replica starts again. Shutdown frees them at once. Close is
// idempotent, and every call waits for the end. The node's callbacks may call it. It does
// not wait for them, except for the Logger's handler, for at most a second.
func (n *Node) Close() error {
	var err error
	n.closing.Do(func() {
		defer close(n.closed)
		n.fail(ErrClosed)
		n.leave()
		n.loops.Wait()
		err = n.host.Close()
		logqueue.Flush(n.log, flushTime)
	})
	<-n.closed
	return err
}

// fail makes every call return err from now on, and every hold be lost. The first
// error stays. It must not block: the engine calls it.
func (n *Node) fail(err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.failLocked(err)
}

func (n *Node) failLocked(err error) {
	if n.failed != nil {
		return
	}
	n.failed = err
	n.stop()
	if n.kept.timer != nil {
		n.kept.timer.Stop()
	}
	for _, s := range n.sessions {
		n.endSessionLocked(s, err)
		for _, p := range s.inGroups {
			if p == nil {
				continue
			}
			for h := range p.claims.all() {
				h.wakeLocked() // no answer comes any more
			}
		}
	}
}

// closeSessions closes every session and waits until the cluster has ended them, or none
// is left that could.
func (n *Node) closeSessions(ctx context.Context) (deserted bool, err error) {
	n.mu.Lock()
	n.draining = true
	var open []*Session
	for _, s := range n.sessions {
		n.endSessionLocked(s, ErrClosed)
		open = append(open, s)
	}
	n.mu.Unlock()
	waiting, stop := context.WithCancelCause(ctx)
	var watch sync.WaitGroup
	defer watch.Wait()
	defer stop(nil)
	watch.Go(func() {
		if n.awaitDesertion(waiting, open) {
			stop(errDeserted)
		}
	})
	for _, s := range open {
		if err := n.await(waiting, s); err != nil {
			if context.Cause(waiting) == errDeserted {
				n.log.Warn("shutdown: no majority is left to free the locks of this node: "+
					"they are free once replicas run again, at the latest after the TTL", "err", err)
				return true, nil
			}
			return false, err
		}
	}
	return false, nil
}

var errDeserted = errors.New("quorumlock: no majority is left")

// awaitDesertion returns true once nobody is left who could end some sessions, and false
// when ctx ends before.
//
// A replica that is cut off hears nobody, and has to wait: the cut may be over in a moment.
// What tells the others' end from it is that they said goodbye, or that they do not answer
// while those who do are, with those who said goodbye, a majority: then those who do not
// answer are none, and a majority needs some of those who have gone.
func (n *Node) awaitDesertion(ctx context.Context, open []*Session) bool {
	begun := n.trust()
	missing := make(map[uint64]time.Duration) // since when each does not answer
	for ctx.Err() == nil {
		if n.lapsed(open, begun) {
			return true
		}
		gone := make(map[uint64]bool)
		departed := n.host.Departed()
		voters := slices.Collect(maps.Keys(n.groups[0].engine.Members()))
		for _, id := range voters {
			if since, ok := missing[id]; departed[id] || ok && n.trust()-since >= 2*n.opts.ElectionTimeout {
				gone[id] = true
			}
		}
		if 2*(len(voters)-len(gone)) <= len(voters) {
			return true
		}
		alive := n.host.Alive(ctx, voters)
		there := 0
		for _, id := range voters {
			if alive[id] || departed[id] {
				there++
			}
		}
		for _, id := range voters {
			if _, ok := missing[id]; alive[id] || 2*there <= len(voters) {
				delete(missing, id)
			} else if !ok {
				missing[id] = n.trust()
			}
		}
		if !n.later(n.opts.ElectionTimeout/4, ctx.Done(), n.left) {
			return false
		}
	}
	return false
}

// lapsed reports whether the cluster has ended some sessions without this node's doing, if
// it is there: it has heard of no renewal of theirs for longer than they last.
func (n *Node) lapsed(open []*Session, begun time.Duration) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	lapsed, pending := true, false
	for _, s := range open {
		s.eachLocked(func(p *groupSession) {
			pending = true
			since := p.g.heartbeat.since
			if since == 0 {
				since = begun
			}
			lapsed = lapsed && n.trust() >= since+p.ttl+n.opts.ElectionTimeout
		})
	}
	return lapsed && pending
}

// handOver has others lead what this one leads, for at most an election timeout: a cluster whose
// leader just goes elects a new one in that time.
func (n *Node) handOver(ctx context.Context) {
	ctx, cancel := n.clk.WithTimeout(ctx, n.opts.ElectionTimeout)
	defer cancel()
	var all sync.WaitGroup
	for _, g := range n.groups {
		all.Go(func() { g.handOver(ctx) })
	}
	all.Wait()
}

// handOver asks first whom the log needs least to catch up. The engine takes no entries while it waits for one to take over, and
// asks the next one only after an election timeout: so there is one try that counts.
func (g *group) handOver(ctx context.Context) {
	for _, id := range g.engine.Successors() {
		if leader, _ := g.engine.Leader(); leader != g.n.opts.ReplicaID || ctx.Err() != nil {
			return
		}
		if g.n.host.Departed()[id] {
			continue
		}
		if err := g.offer(ctx, id); err != nil {
			return
		}
	}
}

// leave ends this process's part in the tier: it gives back what it holds, and hands its slots over.
func (t *fastTier) leave(ctx context.Context) {
	n := t.n
	ctx, cancel := n.clk.WithTimeout(ctx, n.opts.ElectionTimeout)
	defer cancel()
	t.mu.Lock()
	t.leaving = true
	owned := t.owned
	t.mu.Unlock()
	var all sync.WaitGroup
	for slot := range t.using {
		if c := t.using[slot].Load(); c != nil {
			all.Go(func() { _ = c.Shutdown(ctx) })
		}
	}
	all.Wait()
	for _, o := range owned {
		if o != nil && isClosed(o.settled) && o.err == nil {
			all.Go(func() { o.leave(ctx) })
		}
	}
	all.Wait()
}

func (o *ownedSlot) leave(ctx context.Context) {
	for _, id := range o.t.order(o.slot) {
		if id == o.t.n.opts.ReplicaID || ctx.Err() != nil {
			continue
		}
		err := o.handOver(ctx, id)
		if err == nil || o.hold.Err() != nil {
			return
		}
		o.t.n.log.Debug("slot not handed over", "slot", o.slot, "to", id, "err", err)
	}
}

// handOver gives the slot with its table to another replica. If that does not get so far that it could have the slot, this one goes on.
func (o *ownedSlot) handOver(ctx context.Context, to uint64) error {
	n := o.t.n
	some, done := n.clk.WithTimeout(ctx, n.opts.ElectionTimeout/2) // if it does not answer, there is time for another one
	s, err := n.host.Connect(some, to)
	done()
	if err != nil {
		return err
	}
	defer s.Close()
	inTime := context.AfterFunc(ctx, s.Close)
	defer inTime()
	var heir sessions.ID
	if err := s.Send(binary.AppendUvarint([]byte{frameOffer, byte(o.slot)}, uint64(o.delay))); err != nil {
		return err
	}
	frame, err := s.Receive()
	if err == nil {
		err = json.Unmarshal(frame, &heir)
	}
	for err == nil && !o.awaits(heir) {
		n.later(time.Millisecond, ctx.Done())
		err = cmp.Or(ctx.Err(), n.ctx.Err())
	}
	if err != nil {
		return err
	}
	if !o.stop(ctx) {
		return cmp.Or(o.hold.Err(), ctx.Err())
	}
	defer o.goOn()
	if err := s.Send([]byte(o.node.opts.Cluster)); err != nil {
		return err
	}
	if err := o.node.groups[0].fsm.Snapshot()(link.Writer{Stream: s}, ctx.Done()); err != nil {
		return err
	}
	if err := s.Send(nil); err != nil {
		return err
	}
	if err := o.hold.session.g.consult(ctx); err != nil { // nobody could hand the lock over
		return err
	}
	if !inTime() || !o.awaits(heir) {
		return cmp.Or(ctx.Err(), ErrNoWaiter)
	}
	// From here on there is no way back. If the next owner is not told, all is lost: so there is time for as long as anybody relies on
	// the slot.
	ctx, cancel := n.clk.WithTimeout(n.ctx, o.hold.Remaining())
	defer cancel()
	defer context.AfterFunc(ctx, s.Close)()
	if err := o.hold.giveTo(ctx, heir); err != nil {
		return err
	}
	if err := s.Send([]byte{frameOffer}); err != nil {
		return err
	}
	_, _ = s.Receive() // until the heir has heard it
	return nil
}

// Detach ends a client that has an identity (see remote.Options), and leaves its sessions and locks in the
// cluster for the next process that connects with the identity. That process has them at once if it connects
// within three quarters of their TTL. All holds are over for this process when Detach begins, and waits end.
//
// If ctx ends first, the error matches ctx's error. The next process then has to wait until this one cannot
// rely on the locks any more, as after a crash. The node is closed in any case.
func (n *Node) Detach(ctx context.Context) error {
	switch {
	case ctx == nil:
		return errNil("ctx")
	case n.up == nil || !n.up.resumable():
		return fmt.Errorf("%w: Detach is for clients with an identity", ErrOptions)
	}
	if n.fast != nil {
		n.fast.leave(ctx)
	}
	n.mu.Lock()
	n.draining = true
	for _, s := range n.sessions {
		if s.state == sessionOver {
			continue
		}
		s.eachLocked(func(p *groupSession) {
			for c := range p.claims.all() {
				if c.unanswered() {
					c.sayLocked(wire.Cancel)
				}
			}
		})
		s.former = true // so its end is not told
		n.endSessionLocked(s, ErrClosed)
	}
	for _, g := range n.groups {
		g.proposer.owe()
	}
	n.mu.Unlock()
	err := atOnce(n.groups, func(g *group) error { return g.settleDebts(ctx) }) // what was released before is to be free
	if err == nil {
		err = n.up.ask(ctx, question{What: askDetach}, new(any))
	}
	if errors.Is(err, ErrTakenOver) { // the answer got lost
		err = nil
	}
	return errors.Join(err, n.Close())
}

// countFromLocked begins the numbers of an incarnation that can be resumed: see sessions.Numbers. For any other client, first
// is 0. n.mu is held.
func (n *Node) countFromLocked(first uint64) {
	if first == 0 {
		return
	}
	start := first - first%sessions.Numbers
	n.lastSession, n.lastHold = start, start
	for _, g := range n.groups {
		g.proposer.last, g.calls.last = first, start
		g.heartbeat.last, g.heartbeat.acked = start+1, 0 // which the state may have already
	}
}

// inheritLocked makes what a former incarnation has left this client's own, as if it had asked for it and not heard of the grants
// yet. n.mu is held.
func (g *group) inheritLocked(state lockfsm.View, p *sessions.Process) {
	n := g.n
	if !n.up.resumable() || g.inherited {
		return
	}
	g.inherited = true
	for own := range p.Sessions() {
		s := n.sessions[own.ID.Seq]
		if s == nil {
			// Whether it was a RemoteClient session is not in the log. That is the case in which more care is needed.
			s = n.newSessionLocked(own.ID.Seq, sessionOptions{ttl: own.TTL, owner: own.Owner, maxWaits: -1, remote: true})
			s.former = true
		}
		part := s.partLocked(g)
		part.batch = p.Batch
		state.Claims(own.ID, func(x *queue.Claim, name string) {
			name = strings.Clone(name)
			if c := part.claims.get(x.Seq); c != nil { // on several names, which come in order
				m := c.more.Load()
				r := request{name: c.name, names: append(m.names, name), options: m.acquireOptions}
				c.more.Store(newHoldMore(r))
				return
			}
			h := &Hold{claim{session: part, name: name, seq: x.Seq, batch: p.Batch, told: n.newAnswer(), rule: n.quotas.ruleOf(&request{name: name})}}
			if !x.Plain() {
				h.more.Store(newHoldMore(request{name: name, options: inheritedOptions(x)}))
			}
			h.to(claimSent)
			part.claims.add(&h.claim)
			if x.Terms != nil && x.Terms.MaxHold > 0 {
				n.up.unsure = append(n.up.unsure, h)
				return
			}
			n.up.inherited = append(n.up.inherited, h)
		})
		for c := range part.claims.all() {
			n.quotas.inherited(c)
		}
	}
}

// inheritedOptions are those that still matter to a holder.
func inheritedOptions(x *queue.Claim) acquireOptions {
	o := optionsOf(nil)
	o.mode, o.permits = x.Mode, int(x.Permits)
	if x.Queue() != nil {
		o.limit = int(x.Queue().Limit())
	}
	if x.Terms != nil {
		o.minHold, o.delay = x.Terms.MinHold, x.Terms.Delay
	}
	return o
}

// Resumed returns the holds that a client with an identity (see remote.Options) has taken over from its former process. They
// belong to the same sessions and have new tokens, so that stores refuse what the former process still writes. It
// includes locks that were granted when the process ended and that no call returned. Not among them are those with a MaxHold,
// of which nobody knows how much is left: they are released.
func (n *Node) Resumed() []*Hold {
	if n.up == nil {
		return nil
	}
	return slices.Clone(n.up.inherited)
}

// recognize reports whether a replica of the client's cluster may be spoken to. A slot that has lost its table is another cluster
// than before. Its client needs a secret that nobody there has seen: its number there says nothing about that which it had.
func (u *uplink) recognize(w *welcome) error {
	switch n := u.n; {
	case n == nil:
		u.cluster = w.Cluster
	case u.home == nil && w.Cluster != u.cluster:
		u.cluster, u.moved, u.hello.Client, u.hello.Secret = w.Cluster, true, 0, newSecret()
		return errMoved
	case !u.moved && n.outgrew(w.Client):
		return errBehind
	}
	return nil
}

// begin does something in a goroutine that Close waits for. It reports false if the node has ended.
func (n *Node) begin(do func()) bool {
	if !n.enter() {
		return false
	}
	go func() {
		defer n.loops.Done()
		do()
	}()
	return true
}

// enter has Close wait for loops.Done. It reports false if the node has ended.
func (n *Node) enter() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.failed == nil {
		n.loops.Add(1)
	}
	return n.failed == nil
}
