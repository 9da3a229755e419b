package session

import (
	"sync/atomic"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// The counter of a group stays below the clock plus TokenLead, and a new cluster waits for TokenLead before it takes its
// first token from the clock. The argument is in docs/design/tokens-and-backup.md, "The counter and the clock".
const (
	// TokenLead is TokenSlack, what the owner of a slot reserves beyond its last grant, and a margin for grants under way.
	TokenLead = 100 * time.Millisecond
	// TokenSlack is how far a token may be ahead of the clock before its process slows down.
	TokenSlack = 50 * time.Millisecond
	// MaxTokenWait is the longest that a grant is delayed, whatever the clock shows.
	MaxTokenWait = TokenLead - TokenSlack
	// TokenHorizon is how far ahead a token must be to prove that some clock is or was wrong. Nothing waits for such a token.
	TokenHorizon = time.Second
)

// TokenAt returns the number of microseconds since 1970, of which a float64 holds each until the year 2255.
func TokenAt(now time.Time) fencing.Token { return fencing.Token(max(now.UnixMicro(), 0)) }

// TokensIn returns by how much TokenAt grows in d.
func TokensIn(d time.Duration) fencing.Token { return fencing.Token(d / time.Microsecond) }

// A tokenPacer slows a process down while the tokens that it is granted are ahead of its wall clock.
type tokenPacer struct {
	clk      clock.Clock
	passed   atomic.Uint64 // tokens up to this one need no look at the clock
	lingered atomic.Uint64 // the last token of the latest lingering grant that was early
}

// early returns how long it takes until a token is within TokenSlack of the clock, or 0 if it is beyond TokenHorizon.
func (p *tokenPacer) early(token fencing.Token) time.Duration {
	if uint64(token) <= p.passed.Load() {
		return 0
	}
	now := TokenAt(p.clk.Now())
	switch limit := now + TokensIn(TokenSlack); {
	case token <= limit:
		p.passed.Store(uint64(min(limit, token+limits.TokenBlock))) // no further, in case the clock is ahead for a moment
	case token > now+TokensIn(TokenHorizon):
		p.passed.Store(uint64(token + limits.TokenBlock))
	default:
		return time.Duration(token-limit) * time.Microsecond
	}
	return 0
}

// admitLinger reports whether the block of a lingering grant may be used. If not, mayLinger reports false until it may.
func (p *tokenPacer) admitLinger(first fencing.Token) bool {
	last := first + wire.LingerBlock - 1
	if p.early(last) == 0 {
		return true
	}
	p.lingered.Store(uint64(last))
	return false
}

// mayLinger reports whether a request may ask to linger. A lingering hold that is lost moves the counter by a whole block,
// even if its caller never saw the grant.
func (p *tokenPacer) mayLinger() bool { return p.early(fencing.Token(p.lingered.Load())) == 0 }

// paceGrant delays the caller of a hold whose token is early. The hold is renewed meanwhile, like any other.
func (hr *Manager) paceGrant(h *Hold, done <-chan struct{}) {
	if d := hr.pacer.early(h.token); d > 0 {
		hr.Sleep(min(d, MaxTokenWait), done)
	}
}
