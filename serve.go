package quorumlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/benbjohnson/clock"
	"golang.org/x/time/rate"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/memlog"
	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// bundleLevel is the lowest feature level that knows entries with those of several clients.
const bundleLevel = 8

var (
	errOtherLink = errors.New("quorumlock: client has another link")
	errEarly     = errors.New("quorumlock: this replica is not ready")
	errIdle      = fmt.Errorf("%w: its batches have no effect", errLink)
)

func init() {
	link.Serve = func(ctx context.Context, node any, c *link.Caller, s link.Stream) error {
		return node.(*Node).serve(ctx, c, s)
	}
	link.Cluster = func(node any) string { return node.(*Node).opts.Cluster }
	link.CheckQuotas = func(quotas any) error {
		var faults []error
		o := Options{Quotas: quotas.([]Quota)}
		o.checkQuotas(func(format string, args ...any) { faults = append(faults, fmt.Errorf(format, args...)) })
		return errors.Join(faults...)
	}
}

// serve serves a client until its link or this node ends.
func (n *Node) serve(ctx context.Context, caller *link.Caller, stream link.Stream) error {
	if n.up != nil || !n.enter() {
		return cmp.Or(n.err(), ErrNotReplica)
	}
	defer n.loops.Done()

	s := n.newServed(ctx, caller, n.metered.Stream(stream))
	defer s.work.Wait()
	defer s.leave()
	defer s.end(nil)
	defer context.AfterFunc(n.ctx, func() { s.end(n.err()) })()
	closed := make(chan struct{})
	context.AfterFunc(s.ctx, func() {
		defer close(closed)
		stream.Close()
	})
	defer func() {
		s.end(nil)
		<-closed
	}()

	late := n.clk.AfterFunc(greetTime, func() { s.end(errSlow) })
	err := s.welcome(late)
	late.Stop()
	if err == nil {
		defer s.endWithQuorum()()
	}
	if caller.Replica {
		link.Direct(stream, s.hearEntry, s)
	}
	for pace := rate.NewLimiter(maxFrames, maxFrames); err == nil; {
		var frame []byte
		if frame, err = s.receive(); err == nil {
			err = s.hear(frame)
		}
		if err == nil && !caller.Replica {
			err = pace.Wait(s.ctx)
		}
	}
	s.end(err)
	if err = context.Cause(s.ctx); errors.Is(err, errLink) || errors.Is(err, errSlow) {
		n.complaints.Do(func() {
			n.log.Warn("link of a client closed", "client", s.id.Replica, "name", caller.Name, "host", caller.Host, "err", err)
		})
	}
	return err
}

func (n *Node) newServed(ctx context.Context, caller *link.Caller, stream link.Stream) *served {
	s := &served{n: n, caller: caller, stream: stream, shown: make([]bool, len(n.groups)), renewals: make([]passedRenewal, len(n.groups)),
		under: make(chan struct{}, 2*window*len(n.groups)), questions: make(chan struct{}, maxQuestions),
		late: make(chan struct{}, maxLate), near: caller.Replica && link.IsDirect(stream), streams: make(map[uint64]*answering), batch: make([]uint64, len(n.groups))}
	s.ctx, s.end = context.WithCancelCause(ctx)
	if caller.Authorize != nil {
		s.gate = link.NewGate(s.ctx, caller)
	}
	return s
}

// welcome makes a client known, and has it told what concerns it from now on.
func (s *served) welcome(late *clock.Timer) error {
	frame, err := s.stream.Receive()
	if err != nil {
		return err
	}
	if len(frame) > 0 && frame[0] == frameSlot && s.n.fast != nil {
		late.Stop()
		h, err := readSlotHello(frame)
		if err == nil {
			err = s.relayWithQuorum(h)
		}
		return err
	}
	full := s.enter()
	if len(frame) == 0 || frame[0] != frameHello {
		return fmt.Errorf("%w: no hello", errLink)
	}
	if err := readJSON(frame, &s.hello); err != nil {
		return err
	}
	n := s.n
	w := welcome{Cluster: n.opts.Cluster, Replica: n.self.Replica, Groups: len(n.groups), ElectionTimeout: n.opts.ElectionTimeout}
	if s.hello.Mark != 0 {
		s.readAhead()
	}
	if err = s.screen(&w, full); err == nil {
		s.id, err = s.enrol()
	}
	if err == nil && s.hello.Mark != 0 {
		err = s.resume(&w)
	}
	if s.ctx.Err() != nil { // nobody has denied anything
		return err
	}
	if err != nil {
		w.Refused, w.TakenOver = err.Error(), err == ErrTakenOver
		return errors.Join(err, s.stream.Send(jsonFrame(frameWelcome, w)))
	}
	w.Client = s.id
	if err := s.stream.Send(jsonFrame(frameWelcome, w)); err != nil {
		return err
	}
	n.mu.Lock()
	if before := n.served[s.id.Replica]; before != nil {
		if before.follows(s) {
			n.mu.Unlock()
			return errAbandoned
		}
		before.end(errOtherLink)
		before.tally.clear()
	}
	if n.served == nil {
		n.served = make(map[uint64]*served)
	}
	n.served[s.id.Replica] = s
	for _, g := range n.groups {
		s.putLocked(outgoing{frame: g.leaderFrameLocked()})
	}
	n.mu.Unlock()
	if now := n.clusterRef(); now.ID != w.ID { // identityLoop may have missed this link
		s.put(jsonFrame(frameCluster, now))
	}
	for _, g := range n.groups {
		g.show(s)
	}
	n.groups[0].passOn(s, 0) // which tells all replicas of the link
	return nil
}

// hear acts on a frame of the client.
func (s *served) hear(frame []byte) error {
	if len(frame) > 0 {
		switch frame[0] {
		case frameEntry:
			g, entry, err := s.n.splitGroup(frame)
			if err != nil {
				return err
			}
			return s.propose(g, entry)
		case frameQuestion:
			var q question
			if err := readJSON(frame, &q); err != nil {
				return err
			}
			return s.hearQuestion(q.clipped())
		}
	}
	return fmt.Errorf("%w: unknown", errLink)
}

// propose proposes an entry of the client, once. The client repeats it until it hears of its effects.
func (s *served) propose(g *group, entry []byte) error {
	if s.caller.Replica { // which asks for nothing that it may not
		return s.proposeHere(g, entry)
	}
	var e wire.Entry
	if err := wire.DecodeEntry(entry, &e); err != nil {
		return fmt.Errorf("%w: %w", errLink, err)
	}
	if err := s.check(g, entry, &e); err != nil {
		return err
	}
	if s.n.opts.slot != nil { // nothing to gather for, or to wait for
		if err := s.weigh(g, &e); err != nil {
			return err
		}
		if s.full != nil {
			entry = s.admit(g, entry, &e)
		}
		return s.proposeHere(g, entry)
	}
	known := e.Batch == 0 || s.knows(g, e.Batch)
	// Of a client that always has something to say, there would be no renewal to tell others where its link is.
	if now := s.n.age(); known || g.index == 0 && e.Renewal > 0 && now-s.passed > s.hello.TTL {
		s.passed = now
		g.passOn(s, e.Renewal)
	}
	if known {
		return nil
	}
	if err := s.weigh(g, &e); err != nil {
		return err
	}
	if s.gate != nil || s.tally.quotas != nil || s.full != nil {
		entry = s.admit(g, entry, &e)
	}
	select {
	case s.under <- struct{}{}:
		g.relay(relayed{s, entry})
	case <-s.ctx.Done():
	}
	return nil
}

// relay has an entry of a client proposed. Only window entries are under way: what comes meanwhile is gathered, and shares
// the next one. So the log has as many entries for a thousand clients as for one.
func (g *group) relay(r relayed) {
	together := g.level() >= bundleLevel
	g.n.mu.Lock()
	defer g.n.mu.Unlock()
	g.clients.waiting = append(g.clients.waiting, r)
	if g.clients.senders < window || !together {
		g.clients.senders++
		g.n.loops.Go(g.relayAll)
	}
}

// relayAll proposes what clients want in the log, until nothing waits.
func (g *group) relayAll() {
	for {
		some := g.nextRelayed(g.level() >= bundleLevel)
		if len(some) == 0 {
			return
		}
		entry := some[0].entry
		if len(some) > 1 {
			entries := make([][]byte, len(some))
			for i, r := range some {
				entries[i] = r.entry
			}
			entry = wire.AppendBundle(nil, entries)
		}
		g.propose(g.termNow(), entry)
		for _, r := range some {
			<-r.of.under
		}
	}
}

// nextRelayed takes what is to be proposed next, in the order in which it came. The first one may be of any length, and
// the others have to fit in beside it: so what is short does not wait behind all that is long.
func (g *group) nextRelayed(together bool) (some []relayed) {
	g.n.mu.Lock()
	defer g.n.mu.Unlock()
	left, bytes := g.clients.waiting[:0], 0
	var passedOver map[*served]bool // whose order would change
	for _, r := range g.clients.waiting {
		switch {
		case len(some) == 0:
		case !together, len(some) == wire.MaxBundle, bytes+len(r.entry) > maxBatchBytes, passedOver[r.of]:
			if passedOver == nil {
				passedOver = make(map[*served]bool)
			}
			passedOver[r.of] = true
			left = append(left, r)
			continue
		default:
			bytes += len(r.entry)
		}
		some = append(some, r)
	}
	clear(g.clients.waiting[len(left):])
	if g.clients.waiting = left; len(some) == 0 {
		g.clients.senders--
	}
	return some
}

// knows reports whether a batch was applied, and the client told so.
func (s *served) knows(g *group, batch uint64) bool {
	s.n.mu.Lock()
	defer s.n.mu.Unlock()
	if batch > s.batch[g.index] {
		return false
	}
	s.idleLocked()
	return true
}

func (s *served) idleLocked() {
	if s.idle++; s.idle > maxIdle {
		s.end(errIdle)
	}
}

// roundOf is how long a replica gathers renewals of clients with a TTL. A client renews after a quarter of it, and once more
// if it hears nothing for an election timeout. Even the second renewal is to be in time: the client gives the link up after
// half its TTL. No honest client has a TTL that asks for more than four rounds in an election timeout.
func roundOf(ttl, election time.Duration) time.Duration {
	return max(min(ttl/4-election, election*4/5), election/4)
}

// check returns what is wrong with an entry that a client wants in the log.
func (s *served) check(g *group, entry []byte, e *wire.Entry) error {
	switch {
	case e.Replica != s.id.Replica || e.Epoch != s.id.Epoch:
		return fmt.Errorf("%w: it speaks as %d.%d", errLink, e.Replica, e.Epoch)
	case wire.VersionOf(entry) > g.level():
		return fmt.Errorf("%w: entry of version %d", errLink, wire.VersionOf(entry))
	case e.At < -1<<45 || e.At >= 1<<47: // the years 855 to 6429: whoever reads is told it in JSON, which has none beyond 9999
		return fmt.Errorf("%w: entry with the time %d", errLink, e.At)
	case e.Batch == 0 && len(e.Commands) > 0, len(e.Commands) > maxBatchCommands, len(entry) > maxClientEntry:
		return fmt.Errorf("%w: batch %d of %d commands, %d bytes", errLink, e.Batch, len(e.Commands), len(entry))
	}
	for i := range e.Commands {
		if c := &e.Commands[i]; !ofClient(s.id.Replica, c) && !(s.caller.Replica && (c.Op == wire.Revoke || c.Op == wire.Evict)) {
			return fmt.Errorf("%w: no client may %s", errLink, c.Op)
		} else if own := s.n.opts.slot; own != nil && !own.takes(c) {
			return fmt.Errorf("%w: %s of something else in slot %d", errLink, c.Op, own.slot)
		} else if own == nil && !g.takes(c) {
			return fmt.Errorf("%w: %s of something else in group %d", errLink, c.Op, g.index)
		}
	}
	return nil
}

// maxClientEntry is the longest entry of a client: a batch is cut once it has maxBatchBytes.
const maxClientEntry = maxBatchBytes + maxBatchCommands*64 + wire.MaxNames*(wire.MaxName+64)

// passOn puts the renewals of clients into one entry a round. The first renewal of a link, and one that follows a lost one,
// shorten the round: their client may have little trust left.
func (g *group) passOn(s *served, renewal uint64) {
	n := g.n
	n.mu.Lock()
	defer n.mu.Unlock()
	round := roundOf(s.hello.TTL, n.opts.ElectionTimeout)
	if last := &s.renewals[g.index]; renewal > 0 {
		if last.passed == 0 || last.applied < last.passed {
			round = n.opts.ElectionTimeout / 20
		}
		last.passed = renewal
	}
	end := n.age() + round
	if g.clients.renewals == nil {
		g.clients.renewals = make(map[uint64]wire.Command)
		g.clients.round, g.clients.roundEnd = n.clk.AfterFunc(round, g.passAll), end
	} else if end < g.clients.roundEnd && g.clients.round.Stop() {
		g.clients.round, g.clients.roundEnd = n.clk.AfterFunc(round, g.passAll), end
	}
	renewal = max(renewal, g.clients.renewals[s.id.Replica].Renewal)
	g.clients.renewals[s.id.Replica] = wire.Command{Op: wire.Renew, Replica: s.id.Replica, Epoch: s.id.Epoch, Renewal: renewal}
}

func (g *group) passAll() {
	n := g.n
	n.mu.Lock()
	renewals := slices.Collect(maps.Values(g.clients.renewals))
	g.clients.renewals = nil
	n.stats.passedOn(len(renewals))
	n.mu.Unlock()
	if !n.enter() {
		return
	}
	defer n.loops.Done()
	for some := range slices.Chunk(renewals, maxBatchCommands) {
		g.propose(g.termNow(), n.encode(wire.Entry{Replica: n.self.Replica, Epoch: n.self.Epoch, Commands: some}))
	}
}

// tellLocked tells a client of an effect, if it has its link here. The state machine's lock and n.mu are held.
func (g *group) tellLocked(e *lockfsm.Effect) {
	s := g.n.served[e.Session.Replica]
	if s == nil || !s.shown[g.index] || s.id.Epoch != e.Session.Epoch {
		return
	}
	switch e.Kind {
	case lockfsm.Timed, lockfsm.Untimed, lockfsm.Enrolled, lockfsm.Linked:
		return
	case lockfsm.Dropped:
		s.end(errForgotten)
		return
	case lockfsm.Resumed:
		if e.N%sessions.Numbers != 0 { // else this incarnation gives up what it holds, and is told so
			s.end(ErrTakenOver)
		}
		return
	case lockfsm.Renewed:
		s.renewals[g.index].applied = e.N
	case lockfsm.Batch:
		if e.Cause != 0 {
			s.idleLocked()
		} else {
			s.batch[g.index], s.idle = e.N, 0
		}
	}
	s.tally.follow(g.index, e)
	notice, held := noticeOf(g.index, e), (*HeldError)(nil)
	if e.Kind == lockfsm.Released || e.Kind == lockfsm.Lost || e.Kind == lockfsm.Left || e.Plain && s.caller.Replica {
		// The client knows it by the number, and the name may be good no longer than the effect. A replica that passes
		// a link on counts grants by their names.
		notice.Name = ""
	}
	if own := g.n.opts.slot; own != nil && e.Kind == lockfsm.Renewed {
		notice.Hold = uint64(max(own.left(), 0) / time.Millisecond)
	}
	switch state := g.fsm.viewLocked(); {
	case e.Kind == lockfsm.Granted && !e.Plain:
		if c := state.Claim(e.Session, e.Name, e.Hold); c != nil {
			notice.Slots = c.Slots
		}
	case e.Kind == lockfsm.Refused && e.Cause != lockfsm.CauseHeld && e.Cause != lockfsm.CauseMode && e.Cause != lockfsm.CauseLimit:
	case e.Kind == lockfsm.Refused, e.Kind == lockfsm.Queued:
		held = g.blockerLocked(state, e.Name)
		if e.Kind == lockfsm.Queued {
			own := *held
			own.Ahead-- // it is among those who wait
			held = &own
		}
	}
	if held == nil {
		s.tellLocked(&notice)
		return
	}
	kept := notice
	kept.Name, kept.Note = strings.Clone(notice.Name), strings.Clone(notice.Note)
	s.putLocked(outgoing{notice: &kept, held: held})
}

// hearEntry is hear in the goroutine of who sends the frame, if that is in this process. It leaves questions to the link's own.
func (s *served) hearEntry(frame []byte) bool {
	if len(frame) == 0 || frame[0] != frameEntry {
		return false
	}
	if err := s.hear(frame); err != nil {
		s.end(err)
	}
	return true
}

// hearDecoded is hearEntry for an entry that was not made a frame.
func (s *served) hearDecoded(group int, e *wire.Entry) {
	err := s.here(func() error {
		return s.n.host.(*memlog.Log).Apply(s.ctx, func(index uint64) { s.n.groups[group].fsm.applyDecoded(index, e) })
	})
	if err != nil {
		s.end(err)
	}
}

// proposeHere applies an entry in a slot.
func (s *served) proposeHere(g *group, entry []byte) error {
	return s.here(func() error { return g.engine.Propose(s.ctx, entry) })
}

// here tells the client of the effects of what apply does, without waking anybody.
func (s *served) here(apply func() error) error {
	s.n.mu.Lock()
	writes := !s.writing
	s.writing = true
	s.n.mu.Unlock()
	err := apply()
	if writes {
		s.writeFor(4)
	}
	return err
}

// blockerLocked returns who has a lock after an entry. It looks once for all whom the entry did not give it. n.mu is held.
func (g *group) blockerLocked(state lockfsm.View, name string) *HeldError {
	held := g.blockers[name]
	if held == nil {
		held = heldError(state, nil, name)
		if l := state.Queue(name); l != nil {
			held.Mode = modeOf(l)
		}
		held.Holders = slices.Clone(held.Holders[:min(len(held.Holders), maxTold)])
		if g.blockers == nil {
			g.blockers = make(map[string]*HeldError)
		}
		g.blockers[held.Name] = held
	}
	return held
}

const (
	// maxFrames is how many frames a second are read of a client, and maxIdle how many of its batches in a row
	// may have no effect. An honest client comes near neither.
	maxFrames, maxIdle = 1 << 15, 100
	// maxQuestions is how many reads of a client may be under way, and maxStreams how many watches and lists.
	maxQuestions = 64
	maxStreams   = 1000
	// maxTold is of how many holders a client is told that does not get a lock.
	maxTold = 16
)
