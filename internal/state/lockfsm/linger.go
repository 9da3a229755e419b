package lockfsm

import (
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// A process may cache a lock that it holds. The public API calls this lingering, and the claim has the flag
// queue.Lingers. The process then grants the lock locally many times without a log entry, each time with a larger
// fencing token. These tokens come from the hold's token range, which starts at the token of the grant and has
// wire.TokensPerCachedLock values. The state machine does not know how many of them were used. Before another request
// gets the lock, the token counter must therefore advance to the last token that may have been used. See
// docs/design/linger.md.

// levelForSameEntryRelease is the feature level (format version) from which a cached lock uses only its first token if
// one log entry both grants and releases it.
const levelForSameEntryRelease = 8

// lastTokenInRange returns the last token that a process may use for a cached lock.
func lastTokenInRange(c *queue.Claim) fencing.Token { return c.Token + wire.TokensPerCachedLock - 1 }

// maxUsedToken returns the last token that the process may have used, given that it gave up the hold itself or its
// local lease has expired. If the current log entry made the grant, the process cannot have seen it, so only the first
// token counts. Without this rule, an entry that acquires and releases many times would use up a whole range each time.
// With it, a process advances the counter by at most one range per entry, plus one token per grant.
func (f *FSM) maxUsedToken(c *queue.Claim) fencing.Token {
	if f.level >= levelForSameEntryRelease && c.Token > f.tokenBeforeEntry {
		return c.Token
	}
	return lastTokenInRange(c)
}

// mayHaveUsedToken reports whether t is the hold's token or, for a cached lock, lies in its token range.
func mayHaveUsedToken(c *queue.Claim, t fencing.Token) bool {
	return c.Token == t || c.Is(queue.Lingers) && c.Token < t && t <= lastTokenInRange(c)
}

// skipCachedTokens advances the counter past the tokens that a process may have used for a cached lock, when the hold
// ends and the process has not reported a count. After a revocation or restart the whole range counts, even if the
// grant is in the same entry: the process may use the grant before it handles the loss.
func (f *FSM) skipCachedTokens(c *queue.Claim, cause Cause) {
	if !c.Holds() || !c.Is(queue.Lingers) {
		return
	}
	last := lastTokenInRange(c)
	if cause != CauseRevoked && cause != causeRestarted {
		last = f.maxUsedToken(c)
	}
	f.token = max(f.token, last)
}

// recallCachedLock asks the process that caches the lock, if any, to give it up because another request is waiting.
func (f *FSM) recallCachedLock(q *queue.Queue) {
	if h := q.Lingering(); h != nil {
		f.emit(Effect{Kind: Recalled, Session: h.Session, RequestSeq: h.Seq, Name: q.Name})
	}
}

// endCaching applies a WriteBack command, with which a process stops caching a lock and reports the last token that it
// granted locally. An idle lock is released. A lock in use becomes an ordinary hold with the token of its current user.
func (f *FSM) endCaching(id sessions.ID, at int64, c *wire.Command) {
	claim, _ := f.findClaim(id, c)
	if claim == nil || !claim.Holds() || !claim.Is(queue.Lingers) {
		if c.Extras.Idle {
			f.releaseOrCancel(id, at, c)
		}
		return
	}
	q := claim.Queue()
	f.table.saveQueueBeforeChange(q)
	claim.Token = min(max(claim.Token, c.Extras.Token), f.maxUsedToken(claim))
	claim.State &^= queue.Lingers
	f.token = max(f.token, claim.Token)
	f.emit(Effect{Kind: TokenChanged, Session: id, RequestSeq: claim.Seq, Name: q.Name, Token: claim.Token})
	if c.Extras.Idle {
		f.removeRequest(claim, Released, NoCause, noAuditNote, at)
	} else {
		f.advanceQueue(q, at)
	}
}

// rejectNonBlocking rejects the non-blocking requests in q, which have the flag queue.Tries. A rejected multi-name
// request also leaves the queues of its other names, which are returned.
func (f *FSM) rejectNonBlocking(q *queue.Queue) (otherQueues []*queue.Queue, rejected bool) {
	// Trying counts the non-blocking requests. Hopeful reports that they may yet succeed, because they wait for a
	// cached lock that may turn out to be idle.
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
				otherQueues = append(otherQueues, p.Queue())
			}
		}
		f.stopClaimTimers(c)
		for _, p := range c.Parts() {
			f.table.leave(p)
		}
		f.table.removeFromSession(c.Parts()[0])
		// N tells the receiver that the request had been queued, rather than rejected on arrival.
		f.emit(Effect{Kind: Refused, Session: c.Session, RequestSeq: c.Seq, Name: q.Name, Cause: CauseHeld, N: wasQueuedMarker})
	}
	return otherQueues, true
}
