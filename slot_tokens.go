package quorumlock

import (
	"context"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
)

// reserve reserves tokens, and returns the last one.
func (o *ownedSlot) reserve(ctx context.Context) (fencing.Token, error) {
	name := slotName(o.slot)
	o.reserved = o.t.n.age()
	for {
		r, err := o.t.n.groupOf(name).exchange(ctx, name, wire.Command{Op: wire.Reserve, More: &wire.More{Of: tokenBlock}})
		if err != nil {
			return 0, err
		}
		if r.why == 0 {
			return fencing.Token(r.hold), nil
		}
	}
}

// provide has the next grants use reserved tokens, of which this is the last one. Those of former blocks are among them if one entry
// may need so many. Others may have used these for other names, which matters to nobody.
func (o *ownedSlot) provide(fsm *lockFSM, last fencing.Token) {
	fsm.change(func() {
		fsm.rules.Reach(o.slot, last-tokenBlock/2-needOf(fsm.viewLocked()))
		o.term.tokens = last
	})
}

// needOf returns how many tokens the next entry may use. It can grant whatever waits, and each hold that is lost may begin a lock
// delay, which has a number too. The rest is for its own commands.
func needOf(state lockfsm.View) fencing.Token {
	return fencing.Token(tokenBlock/2 + 2*state.Queued())
}

// admit is called before an entry is applied, one at a time. It returns why none may be, or what to wait for first.
func (o *ownedSlot) admit(fsm *lockFSM) (later <-chan struct{}, err error) {
	if o.hold.Err() != nil {
		return nil, errNotOwner
	}
	var left, need fencing.Token
	fsm.view(func(state lockfsm.View) { left, need = o.term.tokens-state.Token(), needOf(state) })
	if left < need+tokenBlock/4 && (o.refilled == nil || isClosed(o.refilled)) {
		refilled := make(chan struct{})
		if o.refilled = refilled; !o.t.n.begin(func() {
			defer close(refilled)
			o.refill(fsm)
		}) {
			return nil, ErrClosed
		}
	}
	if left < need {
		later = o.refilled
	}
	return later, nil
}

// refill has the grants go on with the tokens of another block.
func (o *ownedSlot) refill(fsm *lockFSM) {
	ctx, cancel := o.hold.Context(o.t.n.ctx)
	defer cancel()
	n, ahead := o.t.n, false
	fsm.view(func(lockfsm.View) { ahead = o.term.tokens > tokenAt(n.clk.Now()) })
	if ahead { // all slots together take a million a second then
		n.later(o.reserved+fastSlots*tokenBlock*time.Microsecond-n.age(), ctx.Done())
	}
	if last, err := o.reserve(ctx); err == nil {
		o.provide(fsm, last)
	}
}

// overdrawn reports whether a grant in the slot could use a token that was not reserved.
func (t *slotTerm) overdrawn(state lockfsm.View) bool { return state.Token()+wire.Block > t.tokens }
