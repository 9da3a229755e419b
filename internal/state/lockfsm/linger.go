package lockfsm

import (
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// A hold that lingers may be used by its process again and again, without the log, each time
// with a larger token: the log knows the first one and that there are no more than wire.Block.
// So the counter moves to the last token that may have been used before anybody else gets
// the lock. The argument is in docs/design/linger.md.

// lastOf returns the last token that the process of a lingering hold may use.
func lastOf(c *queue.Claim) fencing.Token { return c.Token + wire.Block - 1 }

// usedOf returns the last one that it may have used if it gave the hold up itself, or can rely on nothing any more. It did not know
// then of what this entry has granted. So no process can move the counter by more than a block in one entry, beside its grants.
func (f *FSM) usedOf(c *queue.Claim) fencing.Token {
	if f.level >= 8 && c.Token > f.before {
		return c.Token
	}
	return lastOf(c)
}

// has reports whether a hold has a token, or may have given it to a holder in its process.
func has(c *queue.Claim, t fencing.Token) bool {
	return c.Token == t || c.Is(queue.Lingers) && c.Token < t && t <= lastOf(c)
}

// spend counts the tokens of a lingering hold that ends as used. Its process has not said how many were. If another one ended it, its
// process may use the grant before it gets to the end, though both are of one entry.
func (f *FSM) spend(c *queue.Claim, why Cause) {
	if !c.Holds() || !c.Is(queue.Lingers) {
		return
	}
	last := lastOf(c)
	if why != CauseRevoked && why != causeRestarted {
		last = f.usedOf(c)
	}
	f.token = max(f.token, last)
}

// recall asks the process of a lingering hold to give it up, since another request waits.
func (f *FSM) recall(l *queue.Queue) {
	if h := l.Lingering(); h != nil {
		f.emit(Effect{Kind: Recalled, Session: h.Session, Hold: h.Seq, Name: l.Name})
	}
}

// settle ends the lingering of a hold at its process's word. Either the lock lies idle, and is
// released, or it is in use, and from now on the hold is one as any other, with the token of
// its present user.
func (f *FSM) settle(id sessions.ID, at int64, c *wire.Command) {
	own, _ := f.own(id, c)
	if own == nil || !own.Holds() || !own.Is(queue.Lingers) {
		if c.More.Idle {
			f.giveBack(id, at, c)
		}
		return
	}
	l := own.Queue()
	f.table.touchQueue(l)
	own.Token = min(max(own.Token, c.More.Token), f.usedOf(own))
	own.State &^= queue.Lingers
	f.token = max(f.token, own.Token)
	f.emit(Effect{Kind: Settled, Session: id, Hold: own.Seq, Name: l.Name, Token: own.Token})
	if c.More.Idle {
		f.part(own, Released, Left, 0, "", at)
	} else {
		f.promote(l, at)
	}
}

// turnAway refuses the tries in a queue if they would have to wait for more than the word of a
// process that may have the lock idle. It returns in which other queues they stood, and
// whether there were any.
func (f *FSM) turnAway(l *queue.Queue) (others []*queue.Queue, any bool) {
	if l.Trying() == 0 || l.Hopeful() {
		return nil, false
	}
	for c := range l.Waiters() {
		if l.Trying() == 0 {
			break
		}
		if !c.Is(queue.Tries) {
			continue
		}
		for _, p := range c.Parts() {
			if p.Queue() != l {
				others = append(others, p.Queue())
			}
		}
		f.stop(c)
		for _, p := range c.Parts() {
			f.table.leave(p)
		}
		f.table.unindex(c.Parts()[0])
		f.emit(Effect{Kind: Refused, Session: c.Session, Hold: c.Seq, Name: l.Name, Cause: CauseHeld, N: 1})
	}
	return others, true
}
