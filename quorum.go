package quorumlock

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/replica"
	"github.com/quorumlock/quorumlock/internal/wire"
)

// consult waits until this replica has applied what was committed anywhere, and what calls
// of this process left to be done.
func (n *Node) consult(ctx context.Context) error {
	if err := checkCtx(ctx); err != nil {
		return err
	}
	if len(n.groups) == 1 {
		return n.groups[0].consult(ctx)
	}
	return atOnce(n.groups, func(g *group) error { return g.consult(ctx) })
}

type staleKey struct{}

// AllowStale returns a context with which Describe, List, Watch, Sessions, Clients, Jobs and Admin.Members ask nobody on a
// replica. They show what it has applied, which may be out of date, and nothing of the fast tier. It is for people who look
// at a cluster that has no majority, to see who held what. A program must decide nothing by it.
func AllowStale(ctx context.Context) context.Context {
	return context.WithValue(ctx, staleKey{}, true)
}

func stale(ctx context.Context) bool { return ctx != nil && ctx.Value(staleKey{}) != nil }

// consultFor is consult for a call that only shows something.
func (n *Node) consultFor(ctx context.Context) error {
	if err := checkCtx(ctx); err != nil || stale(ctx) {
		return cmp.Or(err, n.err())
	}
	return n.consult(ctx)
}

func (g *group) consult(ctx context.Context) error {
	if err := g.settleDebts(ctx); err != nil {
		return err
	}
	return g.barrier(ctx)
}

// CheckQuorum asks all Raft groups at once whether a majority answers. It returns one
// result for each group, in the order of Status.Groups: nil, ErrClosed, or an error
// matching ctx's error if ctx ended first, see ErrNoQuorum.
func (a *Admin) CheckQuorum(ctx context.Context) []error {
	n := a.n
	answers := make([]error, len(n.groups))
	_ = atOnce(n.groups, func(g *group) error { // each has an error of its own
		if answers[g.index] = checkCtx(ctx); answers[g.index] == nil {
			answers[g.index] = g.barrier(ctx)
		}
		return nil
	})
	return answers
}

// barrier waits until this replica, or that behind the link of a client, has applied everything that was committed in the
// group when barrier was called.
func (g *group) barrier(ctx context.Context) error {
	if g.n.up != nil {
		return g.n.up.ask(ctx, question{What: askQuorum, Group: g.index}, new(any))
	}
	return g.inquire(ctx, g.engine.Barrier)
}

// inquire asks the group for something that changes nothing. A try whose answer was
// lost is repeated: reads can get lost without a word.
func (g *group) inquire(ctx context.Context, question func(context.Context) error) error {
	n, begun := g.n, g.n.age()
	for backoff := minBackoff; ; backoff = min(2*backoff, maxBackoff) {
		if err := n.err(); err != nil {
			return err
		}
		try, cancel := n.clk.WithTimeout(ctx, n.opts.ElectionTimeout/4)
		err := question(try)
		cancel()
		if err == nil || err == ErrNotReplica {
			return err
		}
		n.later(backoff, ctx.Done())
		switch {
		case ctx.Err() == nil:
		case n.age()-begun >= n.opts.ElectionTimeout:
			return &ctxError{n.noQuorum(), ctx.Err()}
		default:
			return g.noAnswer(ctx.Err())
		}
	}
}

// errNoAnswer is why a call failed whose ctx ended before its answer came, where nothing
// speaks against the cluster: it was not given the time.
var errNoAnswer = errors.New("quorumlock: no answer yet")

// noAnswer is the error of a call whose ctx ended before all of some groups had answered it.
// It matches ErrNoQuorum only if one of them is silent. n.mu is not held.
func noAnswer(ctxErr error, groups []*group) error {
	for _, g := range groups {
		if g.silent() {
			return &ctxError{g.n.noQuorum(), ctxErr}
		}
	}
	return &ctxError{errNoAnswer, ctxErr}
}

func (g *group) noAnswer(ctxErr error) error { return noAnswer(ctxErr, []*group{g}) }

// silent reports whether the group does not answer, as far as this replica can tell: it
// hears no majority, or what it sent has had no effect for an election timeout. In that
// time a majority that is there elects a leader and answers.
func (g *group) silent() bool {
	if !g.engine.Hears() {
		return true
	}
	n := g.n
	n.mu.Lock()
	defer n.mu.Unlock()
	if !isClosed(g.booted) {
		return n.age() >= n.opts.ElectionTimeout
	}
	for _, b := range g.proposer.sent {
		if n.age()-b.made >= n.opts.ElectionTimeout {
			return true
		}
	}
	return false
}

// offer asks a replica to lead in the place of the one that does. That it declines, or is
// not heard of within an election timeout, is no error.
func (g *group) offer(ctx context.Context, to uint64) error {
	// A round of heartbeats tells the others what is committed. A replica that
	// has still to apply something declines to lead, and while a leader waits
	// for one to take over it tells nobody anything.
	if err := g.barrier(ctx); err != nil {
		return err
	}
	try, cancel := g.n.clk.WithTimeout(ctx, g.n.opts.ElectionTimeout)
	defer cancel()
	if err := g.engine.Transfer(try, to); err != nil {
		g.n.log.Info("could not hand over leadership", "to", to, "err", err)
	}
	return nil
}

func (c *calls) begin(command wire.Command) *pendingCall {
	if c.under == nil {
		c.under = make(map[uint64]*pendingCall)
	}
	c.last++
	command.More.Call = c.last
	x := &pendingCall{command: command, answer: make(chan reply, 1)}
	c.under[c.last] = x
	return x
}

// sent notes which batch carries a call.
func (c *calls) sent(number, batch uint64) {
	if x := c.under[number]; x != nil {
		x.batch = batch
	}
}

func (c *calls) answer(number uint64, r reply) {
	if x := c.under[number]; x != nil {
		delete(c.under, number)
		if x.answer != nil {
			x.answer <- r
		}
	}
}

// settle answers what was applied without its answer being seen: a snapshot took the
// place of the entry. Nothing is asked a second time, since what others did in
// between would be undone.
func (c *calls) settle(applied uint64, outcome func(wire.Command) lockfsm.Cause) {
	for number, x := range c.under {
		if x.batch != 0 && x.batch <= applied {
			c.answer(number, reply{why: outcome(x.command)})
		}
	}
}

// call asks the cluster for something about a name and waits for the answer. When ctx ends
// first, it may be done or not; what was not sent by then is not.
func (g *group) call(ctx context.Context, name string, c wire.Command) error {
	why, err := g.ask(ctx, name, c)
	if err != nil {
		return err
	}
	return g.outcome(name, c, why)
}

// ask is call for an answer that may be no error.
func (g *group) ask(ctx context.Context, name string, c wire.Command) (lockfsm.Cause, error) {
	r, err := g.exchange(ctx, name, c)
	return r.why, err
}

// exchange is ask for the whole answer.
func (g *group) exchange(ctx context.Context, name string, c wire.Command) (r reply, err error) {
	g.n.mu.Lock()
	x, err := g.sayCallLocked(name, c)
	g.n.mu.Unlock()
	if err != nil {
		return r, err
	}
	return g.hearAnswer(ctx, name, x)
}

// sayCallLocked queues a call. n.mu is held.
func (g *group) sayCallLocked(name string, c wire.Command) (*pendingCall, error) {
	lasting := c.Op == wire.HandOver // a release: it goes on though its caller has gone
	switch {
	case g.n.failed != nil:
		return nil, g.n.failed
	case g.n.up != nil && !ofClient(g.n.self.Replica, &c) && !(g.n.opts.chained && (c.Op == wire.Revoke || c.Op == wire.Evict)):
		return nil, fmt.Errorf("%s %q: %w", c.Op, name, ErrNotReplica)
	case g.proposer.asking() >= maxPending && !lasting:
		return nil, fmt.Errorf("%s %q: %w", c.Op, name, ErrBusy)
	}
	x := g.calls.begin(c)
	if lasting {
		g.proposer.say(c)
	} else {
		g.proposer.ask(c)
	}
	return x, nil
}

// hearAnswer waits for the answer to a call.
func (g *group) hearAnswer(ctx context.Context, name string, x *pendingCall) (r reply, err error) {
	answer := x.answer
	select {
	case r := <-answer:
		return x.answered(r, name)
	case <-g.n.ctx.Done():
		return r, g.n.err()
	case <-ctx.Done():
		if !g.withdraw(x) {
			return x.answered(<-answer, name)
		}
		return r, fmt.Errorf("%s %q: %w", x.command.Op, name, g.noAnswer(ctx.Err()))
	}
}

func (x *pendingCall) answered(r reply, name string) (reply, error) {
	if x.refused != nil {
		return reply{}, fmt.Errorf("%s %q: %w", x.command.Op, name, x.refused)
	}
	return r, nil
}

// withdraw forgets a call whose caller has gone, unless it was answered at this moment. What was not sent never is.
func (g *group) withdraw(x *pendingCall) bool {
	g.n.mu.Lock()
	defer g.n.mu.Unlock()
	if g.calls.under[x.command.More.Call] == nil {
		return false
	}
	if x.batch != 0 && (x.command.Op == wire.OnBehalf || x.command.Op == wire.OpenHosted || x.command.Op == wire.OpenNumbered) {
		x.answer = nil // it will be applied, and what comes of it is taken back then
		return true
	}
	delete(g.calls.under, x.command.More.Call)
	if x.batch == 0 && x.command.Op != wire.HandOver {
		g.proposer.withdrawAsk()
	}
	return true
}

// outcome returns the error that stands for the answer to a call.
func (g *group) outcome(name string, c wire.Command, why lockfsm.Cause) error {
	if why == 0 {
		return nil
	}
	switch c.Op {
	case wire.Evict:
		return fmt.Errorf("session %s: %w", c.More.Who, errorOf(why))
	case wire.Revoke:
		return fmt.Errorf("%s %q, token %s: %w", c.Op, name, c.More.Token, errorOf(why))
	}
	return fmt.Errorf("%s %q: %w", c.Op, name, errorOf(why))
}

// fetch has the replica behind the link of a client answer, once what calls of this process left to be done in some
// groups is done.
func fetch[T any](ctx context.Context, n *Node, q question, groups ...*group) (v T, err error) {
	if err = checkCtx(ctx); err != nil {
		return v, err
	}
	if err = atOnce(groups, func(g *group) error { return g.settleDebts(ctx) }); err == nil {
		err = n.up.ask(ctx, q, &v)
	}
	return v, err
}

// ask has a replica answer a question, and another one if need be, and reads the answer into v.
func (u *uplink) ask(ctx context.Context, q question, v any) error {
	n, begun := u.n, u.n.age()
	for {
		linked := n.bell.hear()
		a, ok := u.try(ctx, q)
		switch {
		case ok && a.err() != nil:
			return a.err()
		case ok && !a.Failed:
			return json.Unmarshal(a.Body, v)
		}
		n.later(maxBackoff, ctx.Done(), linked)
		switch {
		case n.err() != nil:
			return n.err()
		case ctx.Err() != nil && n.age()-begun >= n.opts.ElectionTimeout:
			return &ctxError{n.noQuorum(), ctx.Err()}
		case ctx.Err() != nil:
			return noAnswer(ctx.Err(), n.groups)
		}
	}
}

// try asks once.
func (u *uplink) try(ctx context.Context, q question) (a answer, ok bool) {
	i := u.pose(q, 1)
	if i == nil {
		return a, false
	}
	defer i.drop()
	return i.nextAnswer(ctx)
}

// An inquiry is a question that was sent over one link.
type inquiry struct {
	u       *uplink
	stream  link.Stream
	number  uint64
	answers chan answer // closed when the link ends
}

// pose sends a question that has so many answers at once, at most. It returns nil if there is no link.
func (u *uplink) pose(q question, answers int) *inquiry {
	u.mu.Lock()
	i := &inquiry{u: u, stream: u.current(), answers: make(chan answer, answers)}
	if i.stream == nil {
		u.mu.Unlock()
		return nil
	}
	u.asked++
	i.number, q.Number = u.asked, u.asked
	u.questions[i.number] = i.answers
	u.mu.Unlock()
	i.followUp(q)
	return i
}

func (i *inquiry) followUp(q question) {
	q.Number = i.number
	i.u.sendOver(i.stream, jsonFrame(frameQuestion, q))
}

// nextAnswer returns the next answer, unless the link, ctx or the node ends.
func (i *inquiry) nextAnswer(ctx context.Context) (a answer, ok bool) {
	select {
	case a, ok = <-i.answers:
	case <-ctx.Done():
	case <-i.u.n.ctx.Done():
	}
	return a, ok
}

func (i *inquiry) drop() {
	i.u.mu.Lock()
	defer i.u.mu.Unlock()
	delete(i.u.questions, i.number)
}

// answered passes an answer on to whoever still waits for it.
func (u *uplink) answered(a answer) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	c := u.questions[a.Number]
	if c == nil {
		return nil
	}
	select {
	case c <- a:
		return nil
	default:
		return fmt.Errorf("%w: answer that was not asked for", errLink)
	}
}

func (u *uplink) sendOver(stream link.Stream, frame []byte) {
	if !link.IsDirect(stream) { // which may lead back to here
		u.sending.Lock()
		defer u.sending.Unlock()
	}
	if stream.Send(frame) != nil {
		stream.Close()
	}
}

// A risk is what does not hurt yet, and should be mended.
type risk struct{ about, what string }

// risks are those that this replica sees.
func (n *Node) risks(voters map[uint64]string) (all []risk) {
	for _, r := range []risk{{"zones", n.zoneRisk(voters)}, {"election timeouts", n.electionRisk()}, {"addresses", n.addressRisk()}} {
		if r.what != "" {
			all = append(all, r)
		}
	}
	return all
}

// electionRisk says which replicas have another election timeout than this one, or "".
func (n *Node) electionRisk() string {
	own, others := n.opts.ElectionTimeout, n.host.Elections()
	differ := slices.DeleteFunc(slices.Sorted(maps.Keys(others)), func(id uint64) bool { return others[id] == own })
	if len(differ) == 0 {
		return ""
	}
	text := ""
	for _, id := range differ {
		text += fmt.Sprintf(", %v on replica %d", others[id], id)
	}
	return fmt.Sprintf("ElectionTimeout is %v on replica %d%s: it must be equal on all, or leaders are found late and sessions may be lost meanwhile",
		own, n.opts.ReplicaID, text)
}

// addressRisk says that this replica's address, or that of another, cannot be dialled from
// where the other one is, or "".
func (n *Node) addressRisk() string {
	own, places := n.opts.Address, n.host.Places()
	for _, id := range slices.Sorted(maps.Keys(places)) {
		other := cmp.Or(places[id], own)
		if id == n.opts.ReplicaID || replica.Loopback(own) == replica.Loopback(other) {
			continue
		}
		alone := own
		if replica.Loopback(other) {
			alone = other
		}
		return fmt.Sprintf("replica %d is at %q and replica %d at %q: %q can be dialled on its own machine only",
			n.opts.ReplicaID, own, id, other, alone)
	}
	return ""
}

// zoneRisk says which zone's loss would take the majority of the voters, or "". Who says
// no zone is in one of its own.
func (n *Node) zoneRisk(voters map[uint64]string) string {
	if len(voters) < 3 {
		return "" // any arrangement of so few has that
	}
	zones := make(map[string]int)
	for id := range voters {
		if zone := n.host.Zone(id); zone != "" {
			zones[zone]++
		}
	}
	for _, zone := range slices.Sorted(maps.Keys(zones)) {
		votes := zones[zone]
		if 2*(len(voters)-votes) <= len(voters) {
			return fmt.Sprintf("zone %q has %d of %d votes: its loss would take the majority", zone, votes, len(voters))
		}
	}
	return ""
}
