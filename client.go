package quorumlock

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	mathrand "math/rand/v2"
	"time"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/raft"
	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

func init() {
	link.Open = func(ctx context.Context, options any, id *link.Identity, dial link.Dial) (any, error) {
		return link.Connect(ctx, options, link.Route{Dial: dial, Identity: id})
	}
	link.Connect = func(ctx context.Context, options any, r link.Route) (any, error) {
		return openRouted(ctx, *options.(*Options), r)
	}
}

// openClient opens a client once a replica has answered, and nobody else relies on what it resumes.
func openClient(ctx context.Context, o Options, dial link.Dial) (*Node, error) {
	return openRouted(ctx, o, link.Route{Dial: dial, Identity: o.identity})
}

// openRouted is openClient with all that is known of the way to the cluster.
func openRouted(ctx context.Context, o Options, route link.Route) (*Node, error) {
	if err := checkCtx(ctx); err != nil {
		return nil, err
	}
	o.identity = route.Identity
	o.fillDefaults()
	u := &uplink{dial: route.Dial, jitter: o.jitter, log: o.Logger, hello: hello{Secret: newSecret(), TTL: min(o.SessionTTL.Truncate(time.Millisecond), maxClientTTL), Level: o.level},
		questions: make(map[uint64]chan answer)}
	if o.chained { // see news
		u.log = slog.New(slog.DiscardHandler)
	}
	if id := o.identity; id != nil {
		u.hello.Secret, u.hello.Mark, u.release = id.Secret, 1+mathrand.Uint64N(sessions.Numbers/2), id.Release
	}
	if !o.chained {
		u.home = newHome(route, u.hello.Secret)
	}
	stream, w, err := u.connect(ctx)
	if err != nil {
		return nil, err
	}
	if u.home != nil {
		u.home.since = o.trust()
	}
	u.begun, u.client = stream, w.Client
	if w.TTL > 0 { // the cluster may know the client by a shorter one
		u.hello.TTL = min(u.hello.TTL, w.TTL)
	}
	o.ReplicaID, o.Groups, o.ElectionTimeout, o.up = w.Client.Replica, w.Groups, w.ElectionTimeout, u
	var faults []error
	if o.checkProcess(func(format string, args ...any) { faults = append(faults, fmt.Errorf(format, args...)) }); len(faults) > 0 {
		stream.Close()
		return nil, fmt.Errorf("%w: %w", ErrOptions, errors.Join(faults...))
	}
	n, err := openNode(o, func(Options, []raft.StateMachine, raft.Events) (raft.Host, raft.Identity, error) {
		u.n.countFromLocked(w.First) // nobody else has the node yet
		return u.host(), raft.Identity{Epoch: w.Client.Epoch}, nil
	})
	if err == nil && u.resumable() {
		if err = n.takeOver(ctx, w.Relied); err != nil {
			return nil, errors.Join(err, n.Close())
		}
	}
	return n, err
}

// run keeps the client linked until the node ends.
func (u *uplink) run() {
	n := u.n
	stream, client := u.begun, u.client
	for {
		begun, replica := n.age(), u.replica // nobody else changes it
		n.log.Log(n.ctx, n.news(slog.LevelInfo), "linked to a replica", "replica", replica)
		if err := u.follow(n.metered.Stream(stream), client); n.ctx.Err() == nil {
			n.log.Log(n.ctx, n.news(slog.LevelInfo), "link to a replica ended", "replica", replica, "err", err)
			n.unlinked()
		}
		if n.age()-begun < maxBackoff { // whatever ends it at once is not to be met again and again without a pause
			n.later(u.jitter.around(maxBackoff))
		}
		again, w, err := u.connect(n.ctx)
		if err != nil {
			return
		}
		stream, client = again, w.Client
	}
}

// follow acts on what a replica says, until the link ends.
func (u *uplink) follow(stream link.Stream, client sessions.ID) error {
	n := u.n
	defer stream.Close()
	defer context.AfterFunc(n.ctx, stream.Close)()
	n.mu.Lock()
	if client != n.self || u.moved {
		u.moved = false
		n.beginAnewLocked(client)
	}
	n.mu.Unlock()
	u.use(stream)
	defer u.use(nil)
	link.Direct(stream, func(frame []byte) bool { return u.hear(frame) == nil }, u)
	watched := make(chan struct{})
	defer close(watched)
	n.loops.Go(func() { u.watch(stream, watched) })
	for {
		frame, err := stream.Receive()
		if err != nil {
			return err
		}
		if err := u.hear(frame); err != nil {
			return err
		}
	}
}

// use has everything sent over another link, or over none.
func (u *uplink) use(stream link.Stream) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.since = u.n.trust()
	u.stream.Store(nil)
	if stream != nil {
		u.stream.Store(&stream)
		u.n.bell.ring() // for those who have something to ask
	} else {
		for number, c := range u.questions {
			delete(u.questions, number)
			close(c)
		}
	}
}

// watch ends a link over which no renewal was acknowledged for too long: the replica may be cut off, or the
// link swallow what is sent. Enough of the trust in the sessions is left then to try others.
func (u *uplink) watch(stream link.Stream, over <-chan struct{}) {
	n := u.n
	often := n.opts.ElectionTimeout // a session that is opened meanwhile lives for five of them at least
	for wait := time.Duration(0); n.later(wait, over) && !isClosed(over); {
		wait = often
		for _, g := range n.groups {
			wait = min(wait, g.patience())
		}
		if wait <= 0 {
			n.log.Log(n.ctx, n.news(slog.LevelWarn), "no renewal succeeds over this link: trying another replica")
			stream.Close()
			return
		}
	}
}

// hear acts on a frame of the replica.
func (u *uplink) hear(frame []byte) error {
	if len(frame) == 0 {
		return errLink
	}
	switch frame[0] {
	case frameState:
		g, excerpt, err := u.n.splitGroup(frame)
		if err != nil {
			return err
		}
		if err = g.adopt(excerpt); u.n.opts.chained {
			g.pushAgain()
		}
		return err
	case frameNotices:
		return u.hearNotices(frame)
	case frameLeader:
		var l leaderNotice
		if err := readJSON(frame, &l); err != nil || l.Group < 0 || l.Group >= len(u.n.groups) {
			return errors.Join(err, errLink)
		}
		u.n.miss(l.Missing)
		u.n.groups[l.Group].onLeader(l.Replica, l.Term)
	case frameCluster:
		var c clusterRef
		if err := readJSON(frame, &c); err != nil || u.home == nil {
			return err
		}
		u.settle(c)
	case frameVerdict:
		var v verdict
		if err := readJSON(frame, &v); err != nil || v.Group < 0 || v.Group >= len(u.n.groups) {
			return errors.Join(err, errLink)
		}
		u.n.groups[v.Group].judge(&v)
	case frameAnswer:
		var a answer
		if err := readJSON(frame, &a); err != nil {
			return err
		}
		return u.answered(a)
	}
	return nil // a newer replica may say more
}

// adopt settles what is under way from what a replica shows of its state, as after a snapshot, and sends the rest
// again. The replica shows nothing if it has just what the client said that it knows. The replica may be behind the one before. That does no harm: what it shows or tells a second time is
// about claims, calls and sessions whose numbers are never used again.
func (g *group) adopt(excerpt []byte) error {
	g.n.mu.Lock()
	former := g.verdicts // of another link, over which no decision comes any more
	g.verdicts = nil
	for o := range former {
		if batch := g.batchOf(o); batch != 0 && g.proposer.sent[batch] == nil {
			g.missedLocked(o)
		}
	}
	g.n.mu.Unlock()
	if len(excerpt) > 0 {
		if err := g.fsm.show(excerpt); err != nil {
			return err
		}
	}
	g.n.mu.Lock()
	defer g.n.mu.Unlock()
	g.resendLocked()
	nudge(g.n.wanted)
	return nil
}

// resendLocked has everything that is under way sent again at once. n.mu is held.
func (g *group) resendLocked() {
	g.termStop()
	g.termCtx, g.termStop = context.WithCancel(g.n.ctx)
}

// resendSoonLocked is resendLocked after a pause, since what is missing may be under way. n.mu is held.
func (g *group) resendSoonLocked() {
	if g.resending {
		return
	}
	g.resending = true
	g.n.clk.AfterFunc(maxBackoff/4, func() {
		g.n.mu.Lock()
		defer g.n.mu.Unlock()
		g.resending = false
		g.resendLocked()
	})
}

// applyNotices acts on effects that a replica tells of, in the order of the log. It returns what is to be sent to a slot
// then: see nextPushLocked.
func (g *group) applyNotices(notices []wire.Notice) (next wire.Entry) {
	g.fsm.change(func() {
		n := g.n
		n.mu.Lock()
		defer n.mu.Unlock()
		n.stats.entered()
		g.pushes = true
		defer func() { g.told, g.pushes = nil, false }()
		applied := make([]*batch, 0, window)
		for i := range notices {
			e := effectOf(&notices[i])
			if e.Session.Replica != n.self.Replica || e.Session.Epoch != n.self.Epoch {
				continue
			}
			if b := g.proposer.sent[e.N]; b != nil && e.Kind == lockfsm.Batch && e.Cause == 0 {
				applied = append(applied, b)
			}
			g.told = &notices[i]
			g.applyOwnLocked(&e)
		}
		for _, b := range applied { // and all effects of its entry were among the notices
			g.missLocked(b)
		}
		next = g.nextPushLocked()
	})
	return next
}

// missLocked finds what a replica took out of a batch before it was applied: it had no effect, and never will
// have one under its number. n.mu is held.
func (g *group) missLocked(b *batch) {
	for i := range b.commands {
		switch c := &b.commands[i]; {
		case c.Op == wire.Acquire, c.Op == wire.Take, c.Op == wire.Linger:
			if o := (omitted{Group: g.index, Session: c.Session, Hold: c.Hold}); len(g.verdicts) > 0 || g.claimOf(o) != nil {
				g.missedLocked(o)
			}
		case c.More != nil && c.More.Call != 0:
			g.missedLocked(omitted{Group: g.index, Call: c.More.Call})
		}
	}
}

// missedLocked tells a call why it was refused, or asks again under another number. n.mu is held.
func (g *group) missedLocked(o omitted) {
	v, why := g.verdicts[o], error(nil)
	if v != nil {
		why = v.err()
	}
	switch c, x := g.claimOf(o), g.calls.under[o.Call]; {
	case c == nil && x == nil:
	case v != nil && v.Late:
		return
	case c != nil && why != nil:
		g.n.stats.refused(v.kind())
		c.refuseLocked(why)
	case c != nil:
		c.askLocked()
	case why != nil:
		x.refused = why
		g.calls.answer(o.Call, reply{})
	default:
		x.batch = 0
		g.proposer.ask(x.command)
	}
	delete(g.verdicts, o)
}

// claimOf returns an acquire that was sent and has had no answer, or nil. n.mu is held.
func (g *group) claimOf(o omitted) *claim {
	if p := g.sessions[o.Session]; p != nil {
		if c := p.claims.get(o.Hold); c != nil && c.state() == claimSent {
			return c
		}
	}
	return nil
}

// judge notes a verdict. It takes effect once the batch was applied: another replica may have let the request pass.
func (g *group) judge(v *verdict) {
	g.n.mu.Lock()
	defer g.n.mu.Unlock()
	batch := g.batchOf(v.omitted)
	if batch == 0 {
		return
	}
	if g.verdicts == nil {
		g.verdicts = make(map[omitted]*verdict)
	}
	g.verdicts[v.omitted] = v
	if g.proposer.sent[batch] == nil {
		g.missedLocked(v.omitted)
	}
}

// heldLocked returns what a replica told of who has a lock. n.mu is held.
func (g *group) heldLocked() *HeldError {
	e := new(HeldError)
	if json.Unmarshal([]byte(g.told.Detail), e) != nil {
		e.Name = string([]byte(g.told.Name))
	}
	return e
}

// beginAnewLocked begins a new incarnation under the number that the cluster gave, since it has forgotten the former
// one: nothing of that is left there, and nothing that it said will be applied. n.mu is held.
func (n *Node) beginAnewLocked(client sessions.ID) {
	n.up.log.Warn("the cluster has forgotten this client: it begins anew", "client", client.Replica)
	for _, s := range n.sessions {
		n.endSessionLocked(s, errAnew)
		s.eachLocked(func(p *groupSession) { n.forgetPartLocked(p, errAnew) })
	}
	for _, g := range n.groups {
		for number := range g.calls.under {
			g.calls.answer(number, reply{why: lockfsm.CauseExpired})
		}
		s := &g.proposer
		for number := range s.sent {
			s.settle(number)
		}
		s.spare = nil // nobody knows whether it was sent
		s.urgent, s.asks, s.acquires, s.idleAsks, s.idleAcquires, s.last = nil, nil, nil, 0, 0, 0
		s.applied, s.packed = s.said, s.said
		if s.progress != nil {
			close(s.progress)
			s.progress = nil
		}
	}
	n.self = client
	n.countFromLocked(n.up.hello.First)
}

// send sends a frame, if there is a link. What is lost is sent again by whoever misses its effect.
func (u *uplink) send(frame []byte) {
	if stream := u.current(); stream != nil {
		u.sendOver(stream, frame)
	}
}

// host shows the link to the rest of the node in place of a replica.
func (u *uplink) host() raft.Host {
	return &link.Host{
		Send: func(group int, entry []byte) { u.send(groupFrame(frameEntry, group, entry)) },
		Leads: func(group int) (replica, term uint64) {
			u.n.mu.Lock()
			defer u.n.mu.Unlock()
			g := u.n.groups[group]
			return g.leader, g.term
		},
		Linked:     u.linked,
		Ended:      u.release,
		NotReplica: ErrNotReplica,
	}
}

// connect tries one replica after the other until one welcomes the client.
func (u *uplink) connect(ctx context.Context) (link.Stream, welcome, error) {
	var why error
	keepUntil := 0 // that a quorum is missing says more than the failures of the next attempts, at the replicas that are missing
	if u.n != nil {
		if told := u.n.outage.Load(); told != nil { // over the link that has just ended
			why, keepUntil = outageRefusal(told.Health.Summary), assumedAddresses
		}
	}
	timeouts := 0
	for backoff, tries := minBackoff, 0; ; backoff, tries = min(2*backoff, 4*maxBackoff), tries+1 {
		stream, w, err := u.greet(ctx, u.greetTimeout(tries, timeouts))
		if err == nil || u.n == nil && (errors.Is(err, ErrDenied) || err == ErrTakenOver) {
			return stream, w, err
		}
		if errors.Is(err, context.DeadlineExceeded) {
			timeouts++
		}
		wait := backoff
		if missing, ok := errors.AsType[outageRefusal](err); ok {
			why, keepUntil, wait = err, tries+assumedAddresses, max(wait, u.outagePause(tries))
			timeouts = 0 // it has answered in time, so the silent ones are ill, and not far away
			if u.n != nil {
				u.n.miss(string(missing))
			}
		} else if tries >= keepUntil {
			if why == nil || ctx.Err() == nil { // else ctx ended the attempt, which is no reason
				why = err
			}
			if u.n != nil && tries > 0 {
				u.n.miss(fmt.Sprintf("no replica answers this client: %v", why))
			}
		}
		if backoff < 4*maxBackoff && 2*backoff >= 4*maxBackoff { // once: the first attempts may meet a restart
			u.log.Warn("no replica accepts this client yet: trying again", "err", why)
		}
		// Jitter, since all clients of a replica that ends come at once.
		pause := time.NewTimer(u.jitter.around(u.capPause(wait)))
		select {
		case <-pause.C:
		case <-ctx.Done():
			pause.Stop()
			return nil, w, &ctxError{fmt.Errorf("%w: %w", ErrNoQuorum, why), ctx.Err()}
		}
	}
}

func (u *uplink) greet(ctx context.Context, timeout time.Duration) (link.Stream, welcome, error) {
	begun := time.Now()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if u.home != nil {
		u.home.attempt(u.renewed())
		u.hello.Home = u.home.asked()
	}
	u.hello.Link++
	stream, err := u.dial(ctx)
	if err != nil {
		if ctx.Err() != nil && !errors.Is(err, ctx.Err()) {
			err = errors.Join(err, ctx.Err())
		}
		return nil, welcome{}, err
	}
	stop := context.AfterFunc(ctx, stream.Close)
	w, err := u.exchange(stream)
	if !stop() {
		err = errors.Join(err, ctx.Err())
	}
	if err != nil {
		stream.Close()
		return stream, w, err
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.greeted = time.Since(begun)
	return stream, w, nil
}

// errNoIdentity is why a client that can be resumed turns away from a replica of an older version. That begins no incarnation, but shows what
// the former one holds, which may rely on it.
var errNoIdentity = fmt.Errorf("%w: replica is of an older version, which knows no identities: upgrade it", ErrFormat)

func (u *uplink) exchange(stream link.Stream) (w welcome, err error) {
	u.hello.Known = nil
	if u.n != nil && !u.moved {
		for _, g := range u.n.groups {
			u.hello.Known = append(u.hello.Known, g.known())
		}
	}
	if err := stream.Send(jsonFrame(frameHello, u.hello)); err != nil {
		return w, err
	}
	frame, err := stream.Receive()
	if err == nil && len(frame) > 0 && frame[0] == frameConfirm {
		if err = stream.Send([]byte{frameConfirm}); err == nil {
			frame, err = stream.Receive()
		}
	}
	switch {
	case err != nil:
		return w, err
	case len(frame) == 0 || frame[0] != frameWelcome:
		return w, fmt.Errorf("%w: no welcome", errLink)
	}
	if err = readJSON(frame, &w); err == nil && u.home != nil {
		err = u.checkHome(&w)
	} else if l, ok := stream.(*slotLink); ok {
		w.Cluster = l.table(w.Cluster)
	}
	switch err = cmp.Or(err, w.refusal.err()); {
	case err != nil:
	case w.TakenOver:
		if err = ErrTakenOver; u.n != nil {
			u.n.fail(err)
		}
	case w.Refused != "":
		err = welcomeError(w.Refused)
	case w.Groups < 1 || w.Groups > MaxGroups:
		err = fmt.Errorf("%w: a welcome with %d groups, must be 1 to %d", errLink, w.Groups, MaxGroups)
	case u.resumable() && w.First == 0:
		err = errNoIdentity
	default:
		err = u.recognize(&w)
	}
	if err == nil {
		u.hello.Client, u.hello.First = w.Client.Replica, w.First
		if u.home != nil {
			u.home.warned = false
			u.settle(clusterRef{w.Cluster, w.ID})
		}
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.replica = w.Replica
	return w, err
}

const (
	// maxEnrolments is how many new clients a second a guest may bring, and enrolmentBurst how many at once.
	maxEnrolments, enrolmentBurst = 512, 4096
	// maxClientTTL is after what time a client without sessions is forgotten, at most.
	maxClientTTL = time.Minute
)
