package session

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/machine"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// A callTable tracks the pending calls of a group. A call is a command that expects a reply, such as Revoke or Resize.
// This process's own lock requests and sessions are tracked elsewhere. Those that it proposes on behalf of the lock
// service, which serves clients in other languages, are calls. Manager.Mu guards the table.
type callTable struct {
	lastNumber uint64                  // the last call number assigned
	pending    map[uint64]*pendingCall // by call number
}

// add numbers a call, within the range that its CallID selects.
func (t *callTable) add(command wire.Command) *pendingCall {
	if t.pending == nil {
		t.pending = make(map[uint64]*pendingCall)
	}
	t.lastNumber++
	command.Extras.CallID = command.Extras.CallID&wire.ClaimTimeCalls | t.lastNumber
	pc := &pendingCall{command: command, reply: make(chan Reply, 1)}
	t.pending[command.Extras.CallID] = pc
	return pc
}

// markSent records which batch carries a call.
func (t *callTable) markSent(number, batch uint64) {
	if pc := t.pending[number]; pc != nil {
		pc.batch = batch
	}
}

func (t *callTable) complete(number uint64, r Reply) {
	if pc := t.pending[number]; pc != nil {
		delete(t.pending, number)
		if pc.reply != nil {
			pc.reply <- r
		}
	}
}

// completeApplied completes the calls in batches up to applied, whose replies were missed because a snapshot replaced
// their entries. The calls are not repeated, since that could undo later changes by other processes.
func (t *callTable) completeApplied(applied uint64, outcome func(wire.Command) lockfsm.Cause) {
	for number, pc := range t.pending {
		if pc.batch != 0 && pc.batch <= applied {
			t.complete(number, Reply{Cause: outcome(pc.command)})
		}
	}
}

// repeatOrFailAll completes all calls of a client that the cluster has forgotten. The cluster applies no more
// commands of this incarnation (registration) of the client, which must register again. Most calls get errRepeat, so
// that CallWithReply repeats them. A call whose repetition could undo later changes by other processes fails instead:
// see docs/design/elections-and-jobs.md.
func (t *callTable) repeatOrFailAll() {
	for number, pc := range t.pending {
		switch op := pc.command.Op; {
		case op == wire.Downgrade, op == wire.Publish, op == wire.HandOver: // these modify or transfer a hold, which has ended with its session
			t.complete(number, Reply{Cause: lockfsm.CauseExpired})
		case pc.batch != 0 && (op == wire.Resize || op == wire.ForgetJob):
			t.fail(pc, errOutcomeUnknown)
		default:
			t.fail(pc, errRepeat)
		}
	}
}

// failAll fails all calls because the client has left its cluster. The next cluster may not know what the previous one
// applied.
func (t *callTable) failAll() {
	for _, pc := range t.pending {
		t.fail(pc, errOutcomeUnknown)
	}
}

func (t *callTable) fail(pc *pendingCall, cause error) {
	pc.err = cause
	t.complete(pc.command.Extras.CallID, Reply{})
}

// errRepeat makes CallWithReply repeat a call. No caller sees it.
var errRepeat = errors.New("quorumlock: the call must be repeated")

// A pendingCall is a call that awaits its reply.
type pendingCall struct {
	command wire.Command
	batch   uint64     // the batch that carries it; 0 until it is sent
	reply   chan Reply // buffered for the one reply; nil if the caller has given up and undoAbandonedCall must undo the call
	err     error      // set if the call failed without a reply from the log
}

func (pc *pendingCall) result(r Reply, name string) (Reply, error) {
	if pc.err != nil {
		return Reply{}, fmt.Errorf("%s %q: %w", pc.command.Op, name, pc.err)
	}
	return r, nil
}

// A Reply is the state machine's result for a call.
type Reply struct {
	Cause lockfsm.Cause // why the call failed, or lockfsm.NoCause
	// Result is set for two kinds of call. For an acquire on behalf of the lock service, it is the sequence number of
	// the new lock request. For ReserveTokens, it is the last fencing token of the reserved range.
	Result uint64
}

// Call proposes a command that concerns name and waits for its result. If ctx ends first, a command that was already
// sent may still take effect; an unsent one is dropped, unless it is a HandOver.
func (g *Group) Call(ctx context.Context, name string, c wire.Command) error {
	r, err := g.CallWithReply(ctx, name, c)
	if err != nil {
		return err
	}
	return g.callError(name, c, r.Cause)
}

// CallWithReply is like Call, but returns the whole reply.
func (g *Group) CallWithReply(ctx context.Context, name string, c wire.Command) (Reply, error) {
	for {
		g.manager.Mu.Lock()
		pc, err := g.enqueueCallLocked(name, c)
		g.manager.Mu.Unlock()
		if err != nil {
			return Reply{}, err
		}
		if r, err := g.awaitReply(ctx, name, pc); !errors.Is(err, errRepeat) {
			return r, err
		}
		if ctx.Err() != nil {
			return Reply{}, fmt.Errorf("%s %q: %w", c.Op, name, g.NoResponseError(ctx.Err()))
		}
		c.Extras = new(*c.Extras) // the retry gets a new number, and a sender may still be encoding the old one
	}
}

// enqueueCallLocked registers a call and queues its command. The caller must hold Manager.Mu.
func (g *Group) enqueueCallLocked(name string, c wire.Command) (*pendingCall, error) {
	outlivesCaller := c.Op == wire.HandOver // it passes a lock to a waiter, which must happen even if the caller gives up
	switch {
	case g.manager.ErrLocked() != nil:
		return nil, g.manager.ErrLocked()
	case !g.manager.backend.MayPropose(g.manager.self, c):
		return nil, fmt.Errorf("%s %q: %w", c.Op, name, errs.ErrNotReplica)
	case g.proposer.queuedCalls() >= maxPending && !outlivesCaller:
		return nil, fmt.Errorf("%s %q: %w", c.Op, name, errs.ErrBusy)
	}
	pc := g.calls.add(c)
	if outlivesCaller {
		g.proposer.enqueueUrgent(c)
	} else {
		g.proposer.enqueueCall(c)
	}
	return pc, nil
}

// awaitReply waits for the reply to a call.
func (g *Group) awaitReply(ctx context.Context, name string, pc *pendingCall) (r Reply, err error) {
	reply := pc.reply
	select {
	case r := <-reply:
		return pc.result(r, name)
	case <-g.manager.Ctx.Done():
		return r, g.manager.Err()
	case <-ctx.Done():
		if !g.withdrawCall(pc) {
			return pc.result(<-reply, name)
		}
		return r, fmt.Errorf("%s %q: %w", pc.command.Op, name, g.NoResponseError(ctx.Err()))
	}
}

// withdrawCall cancels a call whose caller has given up. An unsent command is never sent, except for HandOver. It
// returns false if the reply has just arrived.
func (g *Group) withdrawCall(pc *pendingCall) bool {
	g.manager.Mu.Lock()
	defer g.manager.Mu.Unlock()
	if g.calls.pending[pc.command.Extras.CallID] != pc { // compare pointers: a new incarnation may reuse the number
		return false
	}
	// These commands open a lock-service session. Once sent, they will be applied, and undoAbandonedCall then undoes them.
	if pc.batch != 0 && (pc.command.Op == wire.OpenServiceSession || pc.command.Op == wire.OpenNumberedServiceSession) {
		pc.reply = nil
		return true
	}
	delete(g.calls.pending, pc.command.Extras.CallID)
	if pc.batch == 0 && pc.command.Op != wire.HandOver {
		g.proposer.recordWithdrawnCall()
	}
	return true
}

// callError converts the cause in a reply to an error, or to nil on success.
func (g *Group) callError(name string, c wire.Command, cause lockfsm.Cause) error {
	if cause == lockfsm.NoCause {
		return nil
	}
	switch c.Op {
	case wire.Evict:
		return fmt.Errorf("session %s: %w", c.Extras.Target, machine.ErrorOf(cause))
	case wire.Revoke:
		return fmt.Errorf("%s %q, token %s: %w", c.Op, name, c.Extras.Token, machine.ErrorOf(cause))
	}
	return fmt.Errorf("%s %q: %w", c.Op, name, machine.ErrorOf(cause))
}

// EnqueueUndo queues c, a command that undoes a call whose caller has given up. It does not wait for the result.
func (g *Group) EnqueueUndo(c wire.Command) {
	g.manager.Mu.Lock()
	defer g.manager.Mu.Unlock()
	if g.manager.ErrLocked() == nil {
		g.EnqueueUndoLocked(c)
	}
}

// EnqueueUndoLocked is like EnqueueUndo. The caller must hold Manager.Mu.
func (g *Group) EnqueueUndoLocked(c wire.Command) { g.proposer.enqueueUrgent(c) }

// OnAbandoned registers undo, which is called with Manager.Mu held when a command that opens a lock-service session is
// applied after its caller has given up.
func (m *Manager) OnAbandoned(undo func(group int, open *wire.Command)) {
	m.undoAbandonedCall = undo
}

// Evict ends a session in every group that has it. It returns ErrNotHeld if no group does.
func (m *Manager) Evict(ctx context.Context, c wire.Command) error {
	results := make([]error, len(m.groups))
	var all sync.WaitGroup
	for i, g := range m.groups {
		cmd, extras := c, *c.Extras
		cmd.Extras = &extras
		all.Go(func() { results[i] = g.Call(ctx, "", cmd) })
	}
	all.Wait()
	for _, err := range results {
		if err != nil && !errors.Is(err, errs.ErrNotHeld) {
			return err
		}
	}
	if slices.Contains(results, nil) {
		return nil
	}
	return results[len(results)-1]
}

// errOutcomeUnknown fails a call that may have been applied and is not safe to repeat.
var errOutcomeUnknown = fmt.Errorf("%w: the link to the replica ended before the response arrived, so the call may or may not have taken effect", errs.ErrNoQuorum)
