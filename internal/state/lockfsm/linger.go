package lockfsm

import (
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// A lingering hold is a lock that its process caches: the process may grant it locally many times without a log entry,
// each time with a larger fencing token. The log knows only the first token and that at most wire.TokensPerCachedLock tokens,
// the hold's block, are used. Before another request gets the lock, the token counter must therefore advance to the
// last token that may have been used. See docs/design/linger.md.

// lastBlockToken returns the last token that the process of a lingering hold may use.
func lastBlockToken(c *queue.Claim) fencing.Token { return c.Token + wire.TokensPerCachedLock - 1 }

// maxUsedToken returns the last token that the process may have used, given that it gave up the hold itself or its
// local lease has expired. If the current log entry made the grant, the process cannot have seen it, and from level 8
// on only the first token counts. Apart from its grants, a process can therefore advance the counter by at most one
// block per log entry.
func (f *FSM) maxUsedToken(c *queue.Claim) fencing.Token {
	if f.level >= 8 && c.Token > f.prevToken {
		return c.Token
	}
	return lastBlockToken(c)
}

// coversToken reports whether t is the hold's token or, for a lingering hold, lies in its token block.
func coversToken(c *queue.Claim, t fencing.Token) bool {
	return c.Token == t || c.Is(queue.Lingers) && c.Token < t && t <= lastBlockToken(c)
}

// consumeTokens advances the counter past the tokens that an ending lingering hold may have used, since its process has
// not reported a count. After a revocation or restart the whole block counts, even if the grant is in the same entry:
// the process may use the grant before it handles the loss.
func (f *FSM) consumeTokens(c *queue.Claim, cause Cause) {
	if !c.Holds() || !c.Is(queue.Lingers) {
		return
	}
	last := lastBlockToken(c)
	if cause != CauseRevoked && cause != causeRestarted {
		last = f.maxUsedToken(c)
	}
	f.token = max(f.token, last)
}

// recall asks the process of a lingering hold to give it up because another request is waiting.
func (f *FSM) recall(q *queue.Queue) {
	if h := q.Lingering(); h != nil {
		f.emit(Effect{Kind: Recalled, Session: h.Session, RequestSeq: h.Seq, Name: q.Name})
	}
}

// writeBack ends lingering at the request of the holder's process. An idle lock is released. A lock in use becomes an
// ordinary hold with the token of its current user.
func (f *FSM) writeBack(id sessions.ID, at int64, c *wire.Command) {
	claim, _ := f.findClaim(id, c)
	if claim == nil || !claim.Holds() || !claim.Is(queue.Lingers) {
		if c.Extras.Idle {
			f.releaseOrCancel(id, at, c)
		}
		return
	}
	q := claim.Queue()
	f.table.beforeQueueWrite(q)
	claim.Token = min(max(claim.Token, c.Extras.Token), f.maxUsedToken(claim))
	claim.State &^= queue.Lingers
	f.token = max(f.token, claim.Token)
	f.emit(Effect{Kind: Settled, Session: id, RequestSeq: claim.Seq, Name: q.Name, Token: claim.Token})
	if c.Extras.Idle {
		f.removeRequest(claim, Released, Dequeued, 0, "", at)
	} else {
		f.advanceQueue(q, at)
	}
}

// rejectTries rejects the non-blocking requests (tries) in q, unless they only wait to learn whether a lingering hold
// is idle. It returns the other queues that rejected multi-name requests were in, and whether it rejected any.
func (f *FSM) rejectTries(q *queue.Queue) (others []*queue.Queue, rejected bool) {
	if q.Trying() == 0 || q.Hopeful() {
		return nil, false
	}
	for c := range q.Waiters() {
		if q.Trying() == 0 {
			break
		}
		if !c.Is(queue.Tries) {
			continue
		}
		for _, p := range c.Parts() {
			if p.Queue() != q {
				others = append(others, p.Queue())
			}
		}
		f.stopClaimTimers(c)
		for _, p := range c.Parts() {
			f.table.leave(p)
		}
		f.table.unindex(c.Parts()[0])
		f.emit(Effect{Kind: Refused, Session: c.Session, RequestSeq: c.Seq, Name: q.Name, Cause: CauseHeld, N: 1})
	}
	return others, true
}
