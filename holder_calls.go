package quorumlock

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
)

// calls are what was asked of the cluster beside locks and sessions, and has had no
// answer yet. n.mu guards them.
type calls struct {
	last  uint64
	under map[uint64]*pendingCall // by number
}

// A pendingCall was asked, and has had no answer yet.
type pendingCall struct {
	command wire.Command
	batch   uint64     // the batch that carries it; 0 until it is sent
	answer  chan reply // has room for the one answer; nil for a hosted session's call whose caller has gone
	refused error      // by a replica, before it came into the log
}

// A reply is the answer to a call.
type reply struct {
	why  lockfsm.Cause
	hold uint64 // on behalf of a hosted session: the claim that it was about; of reserved tokens: the last one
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
	case g.n.errLocked() != nil:
		return nil, g.n.errLocked()
	case !g.n.backend.Accepts(g.n.self, c):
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

// takeBack has the cluster cancel what a call has asked for whose caller has gone. Nobody waits for that.
func (g *group) takeBack(c wire.Command) {
	g.n.mu.Lock()
	defer g.n.mu.Unlock()
	if g.n.errLocked() == nil {
		g.takeBackLocked(c)
	}
}

// takeBackLocked is takeBack for those who hold n.mu.
func (g *group) takeBackLocked(c wire.Command) { g.proposer.say(c) }

// onAbandoned has undo called, with n.mu held, when a command for a hosted session is applied after its caller has gone.
// hold is the claim that it made, if any.
func (n *holder) onAbandoned(undo func(group int, c *wire.Command, hold uint64)) { n.undo = undo }

// evict ends a session in every group where it is.
func (n *holder) evict(ctx context.Context, c wire.Command) error {
	faults := make([]error, len(n.groups))
	var all sync.WaitGroup
	for i, g := range n.groups {
		own, more := c, *c.More
		own.More = &more
		all.Go(func() { faults[i] = g.call(ctx, "", own) })
	}
	all.Wait()
	var known bool
	var gone error
	for _, err := range faults {
		switch {
		case err == nil:
			known = true
		case errors.Is(err, ErrNotHeld):
			gone = err
		default:
			return err
		}
	}
	if known {
		return nil
	}
	return gone
}
