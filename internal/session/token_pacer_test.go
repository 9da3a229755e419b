package session

import (
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

func TestTokenPacer(t *testing.T) {
	mock := clock.NewMock()
	begin, end := time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC), time.Date(2255, 1, 1, 0, 0, 0, 0, time.UTC)
	mock.Set(begin)
	at := func(d time.Duration) fencing.Token { return TokenAt(begin.Add(d)) }
	for ahead, want := range map[time.Duration]time.Duration{
		-time.Hour: 0, TokenSlack: 0, TokenSlack + time.Microsecond: time.Microsecond,
		MaxPlausibleTokenAhead: MaxPlausibleTokenAhead - TokenSlack, MaxPlausibleTokenAhead + time.Microsecond: 0,
	} {
		require.Equal(t, want, (&tokenPacer{clk: mock}).delayFor(at(ahead)), "%v ahead", ahead)
		require.Equal(t, want, (&tokenPacer{clk: mock, lag: time.Hour}).delayFor(at(ahead-time.Hour)), "%v ahead, with a lag", ahead)
	}

	p := &tokenPacer{clk: mock}
	require.True(t, p.admitTokenBlock(at(TokenSlack)-wire.TokensPerCachedLock+1))
	require.True(t, p.mayCacheLocks())
	require.False(t, p.admitTokenBlock(at(TokenSlack)))
	require.False(t, p.mayCacheLocks())
	mock.Add(wire.TokensPerCachedLock * time.Microsecond)
	require.True(t, p.mayCacheLocks())

	p = &tokenPacer{clk: mock}
	mock.Set(end)
	require.Zero(t, p.delayFor(at(0)))
	mock.Set(begin)
	require.Positive(t, p.delayFor(at(MaxPlausibleTokenAhead/2)), "a clock that was ahead for a moment does not end the pacing")
}
