package session

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/machine"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// calls are what was asked of the cluster beside locks and sessions, and has had no
// answer yet. Env.Mu guards them.
type calls struct {
	last  uint64
	under map[uint64]*pendingCall // by number
}

func (c *calls) begin(command wire.Command) *pendingCall {
	if c.under == nil {
		c.under = make(map[uint64]*pendingCall)
	}
	c.last++
	command.Extras.Call = c.last
	x := &pendingCall{command: command, answer: make(chan Reply, 1)}
	c.under[c.last] = x
	return x
}

// sent notes which batch carries a call.
func (c *calls) sent(number, batch uint64) {
	if x := c.under[number]; x != nil {
		x.batch = batch
	}
}

func (c *calls) answer(number uint64, r Reply) {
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
			c.answer(number, Reply{Cause: outcome(x.command)})
		}
	}
}

// restart ends the calls of an incarnation that the cluster has forgotten, and of which it applies nothing any more. Exchange
// repeats those that cannot undo what others did in between: see docs/design/elections-and-jobs.md.
func (c *calls) restart() {
	for number, x := range c.under {
		switch op := x.command.Op; {
		case op == wire.Downgrade, op == wire.Publish, op == wire.HandOver: // their hold has ended
			c.answer(number, Reply{Cause: lockfsm.CauseExpired})
		case x.batch != 0 && (op == wire.Resize || op == wire.ForgetJob):
			c.refuse(x, errDoubt)
		default:
			c.refuse(x, errRepeat)
		}
	}
}

// abandon fails all calls, since the client has left its cluster. The next one may not know what was done in the former.
func (c *calls) abandon() {
	for _, x := range c.under {
		c.refuse(x, errDoubt)
	}
}

func (c *calls) refuse(x *pendingCall, why error) {
	x.refused = why
	c.answer(x.command.Extras.Call, Reply{})
}

// errRepeat makes Exchange repeat a call. No caller sees it.
var errRepeat = errors.New("quorumlock: the call must be repeated")

// A pendingCall was asked, and has had no answer yet.
type pendingCall struct {
	command wire.Command
	batch   uint64     // the batch that carries it; 0 until it is sent
	answer  chan Reply // has room for the one answer; nil for a hosted session's call whose caller has gone
	refused error      // why the log gives no answer
}

func (x *pendingCall) answered(r Reply, name string) (Reply, error) {
	if x.refused != nil {
		return Reply{}, fmt.Errorf("%s %q: %w", x.command.Op, name, x.refused)
	}
	return r, nil
}

// A Reply is the answer to a call.
type Reply struct {
	Cause lockfsm.Cause
	Hold  uint64 // on behalf of a hosted session: the claim that it was about; of reserved tokens: the last one
}

// Call asks the cluster for something about a name and waits for the answer. When ctx ends
// first, it may be done or not; what was not sent by then is not.
func (g *Group) Call(ctx context.Context, name string, c wire.Command) error {
	why, err := g.ask(ctx, name, c)
	if err != nil {
		return err
	}
	return g.outcome(name, c, why)
}

// ask is Call for an answer that may be no error.
func (g *Group) ask(ctx context.Context, name string, c wire.Command) (lockfsm.Cause, error) {
	r, err := g.Exchange(ctx, name, c)
	return r.Cause, err
}

// Exchange is ask for the whole answer.
func (g *Group) Exchange(ctx context.Context, name string, c wire.Command) (Reply, error) {
	for {
		g.holder.Mu.Lock()
		x, err := g.sayCallLocked(name, c)
		g.holder.Mu.Unlock()
		if err != nil {
			return Reply{}, err
		}
		if r, err := g.hearAnswer(ctx, name, x); !errors.Is(err, errRepeat) {
			return r, err
		}
		if ctx.Err() != nil {
			return Reply{}, fmt.Errorf("%s %q: %w", c.Op, name, g.NoAnswer(ctx.Err()))
		}
		c.Extras = new(*c.Extras) // the call gets another number, and a sender may still encode the former one
	}
}

// sayCallLocked queues a call. Env.Mu is held.
func (g *Group) sayCallLocked(name string, c wire.Command) (*pendingCall, error) {
	lasting := c.Op == wire.HandOver // a release: it goes on though its caller has gone
	switch {
	case g.holder.ErrLocked() != nil:
		return nil, g.holder.ErrLocked()
	case !g.holder.backend.Accepts(g.holder.self, c):
		return nil, fmt.Errorf("%s %q: %w", c.Op, name, errs.ErrNotReplica)
	case g.proposer.asking() >= maxPending && !lasting:
		return nil, fmt.Errorf("%s %q: %w", c.Op, name, errs.ErrBusy)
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
func (g *Group) hearAnswer(ctx context.Context, name string, x *pendingCall) (r Reply, err error) {
	answer := x.answer
	select {
	case r := <-answer:
		return x.answered(r, name)
	case <-g.holder.Ctx.Done():
		return r, g.holder.Err()
	case <-ctx.Done():
		if !g.withdraw(x) {
			return x.answered(<-answer, name)
		}
		return r, fmt.Errorf("%s %q: %w", x.command.Op, name, g.NoAnswer(ctx.Err()))
	}
}

// withdraw forgets a call whose caller has gone, unless it was answered at this moment. What was not sent never is.
func (g *Group) withdraw(x *pendingCall) bool {
	g.holder.Mu.Lock()
	defer g.holder.Mu.Unlock()
	if g.calls.under[x.command.Extras.Call] != x { // a new incarnation may use the number again
		return false
	}
	if x.batch != 0 && (x.command.Op == wire.OnBehalf || x.command.Op == wire.OpenService || x.command.Op == wire.OpenNumbered) {
		x.answer = nil // it will be applied, and what comes of it is taken back then
		return true
	}
	delete(g.calls.under, x.command.Extras.Call)
	if x.batch == 0 && x.command.Op != wire.HandOver {
		g.proposer.withdrawAsk()
	}
	return true
}

// outcome returns the error that stands for the answer to a call.
func (g *Group) outcome(name string, c wire.Command, why lockfsm.Cause) error {
	if why == 0 {
		return nil
	}
	switch c.Op {
	case wire.Evict:
		return fmt.Errorf("session %s: %w", c.Extras.Target, machine.ErrorOf(why))
	case wire.Revoke:
		return fmt.Errorf("%s %q, token %s: %w", c.Op, name, c.Extras.Token, machine.ErrorOf(why))
	}
	return fmt.Errorf("%s %q: %w", c.Op, name, machine.ErrorOf(why))
}

// Revert has the cluster cancel what a call has asked for whose caller has gone. Nobody waits for that.
func (g *Group) Revert(c wire.Command) {
	g.holder.Mu.Lock()
	defer g.holder.Mu.Unlock()
	if g.holder.ErrLocked() == nil {
		g.RevertLocked(c)
	}
}

// RevertLocked is Revert for those who hold Env.Mu.
func (g *Group) RevertLocked(c wire.Command) { g.proposer.say(c) }

// OnAbandoned has undo called, with Env.Mu held, when a command for a hosted session is applied after its caller has gone.
// hold is the claim that it made, if any.
func (hr *Manager) OnAbandoned(undo func(group int, c *wire.Command, hold uint64)) { hr.undo = undo }

// Evict ends a session in every group where it is.
func (hr *Manager) Evict(ctx context.Context, c wire.Command) error {
	faults := make([]error, len(hr.groups))
	var all sync.WaitGroup
	for i, g := range hr.groups {
		own, more := c, *c.Extras
		own.Extras = &more
		all.Go(func() { faults[i] = g.Call(ctx, "", own) })
	}
	all.Wait()
	var known bool
	var gone error
	for _, err := range faults {
		switch {
		case err == nil:
			known = true
		case errors.Is(err, errs.ErrNotHeld):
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
