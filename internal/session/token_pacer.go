package session

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// Fencing tokens are tied to the wall clock, at one token per microsecond. The token counter of a group stays below the
// clock plus MaxTokenAhead. A new cluster may replace an earlier one, and must issue higher tokens. So it waits for
// MaxTokenAhead, and then takes its first token from the clock. The argument is in docs/design/tokens-and-backup.md,
// "The counter and the clock".
const (
	// MaxTokenAhead bounds how far a token can be ahead of the clock, as long as all clocks are correct. It covers
	// three amounts: (1) TokenSlack; (2) the tokens that a replica reserves in advance for the in-memory fast tier; (3)
	// a margin for grants in flight.
	MaxTokenAhead = 100 * time.Millisecond
	// TokenSlack enforces that bound: a process slows down while its tokens are further ahead than this.
	TokenSlack = 50 * time.Millisecond
	// MaxTokenWait is the longest that a grant is delayed, whatever the clock shows.
	MaxTokenWait = MaxTokenAhead - TokenSlack
	// MaxPlausibleTokenAhead is the most that a token can plausibly be ahead. A token beyond it proves that some clock
	// is or was wrong, and its grant is not delayed.
	MaxPlausibleTokenAhead = time.Second
)

// TokenAt returns the token for a time: the microseconds since 1970, which a float64 represents exactly until the year
// 2255.
func TokenAt(now time.Time) fencing.Token { return fencing.Token(max(now.UnixMicro(), 0)) }

// TokensIn returns by how much TokenAt grows in d.
func TokensIn(d time.Duration) fencing.Token { return fencing.Token(d / time.Microsecond) }

// A tokenPacer slows a process down while the tokens that it is granted are ahead of its wall clock.
type tokenPacer struct {
	clk            clock.Clock
	lag            time.Duration // see proc.Config.TokenLag
	checkedThrough atomic.Uint64 // tokens up to this one need no clock check
	aheadBlockEnd  atomic.Uint64 // last token of the most recent block that admitTokenBlock rejected
}

// delayFor returns the time until a token is within TokenSlack of the clock, or 0 if it is beyond
// MaxPlausibleTokenAhead.
func (p *tokenPacer) delayFor(token fencing.Token) time.Duration {
	if uint64(token) <= p.checkedThrough.Load() {
		return 0
	}
	now := TokenAt(p.clk.Now().Add(-p.lag))
	// The clock is read again after at most one block of tokens, so that a brief forward jump of the clock cannot
	// exempt many tokens from the check.
	switch limit := now + TokensIn(TokenSlack); {
	case token <= limit:
		p.checkedThrough.Store(uint64(min(limit, token+limits.MaxTokenBlock)))
	case token > now+TokensIn(MaxPlausibleTokenAhead):
		p.checkedThrough.Store(uint64(token + limits.MaxTokenBlock))
	default:
		return time.Duration(token-limit) * time.Microsecond
	}
	return 0
}

// admitTokenBlock reports whether the block of tokens that starts at first may be used now. The cluster reserves such a
// block for a lock that this process caches (the Linger option) and grants to its own callers repeatedly. After a block
// is rejected, mayCacheLocks returns false until the clock has caught up.
func (p *tokenPacer) admitTokenBlock(first fencing.Token) bool {
	last := first + wire.TokensPerCachedLock - 1
	if p.delayFor(last) == 0 {
		return true
	}
	p.aheadBlockEnd.Store(uint64(last))
	return false
}

// mayCacheLocks reports whether a request may use the Linger option. It may not while the last rejected block is still
// ahead of the clock. When a cached lock is lost, the cluster skips its whole block, since any of those tokens may have
// been used. That happens even if no caller saw the grant, so delaying callers would not keep the counter from running
// further ahead.
func (p *tokenPacer) mayCacheLocks() bool {
	return p.delayFor(fencing.Token(p.aheadBlockEnd.Load())) == 0
}

// delayIfTokenAhead delays the caller of a hold whose token is too far ahead of the clock. The hold is renewed
// meanwhile, like any other.
func (m *Manager) delayIfTokenAhead(ctx context.Context, h *Hold) {
	if d := m.tokenPacer.delayFor(h.token); d > 0 {
		m.Sleep(min(d, MaxTokenWait), ctx.Done())
	}
}
