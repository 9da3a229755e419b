package once

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/locktest"
)

// An interval job that starts immediately claims the same time again after a restart.
func TestOwnRunBeforeARestartIsNoSkip(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := locktest.New(t, locktest.Config{Replicas: 3, Seed: 1})
		planned := time.Now()
		won, err := NewClaims(c.Node(1), "job", patience).Claim(t.Context(), planned)
		require.NoError(t, err)
		require.True(t, won)
		require.NoError(t, c.Crash(1, 2, 3))
		<-time.After(time.Second) // on simulated time, a restart takes no time by itself
		require.NoError(t, c.Restart(1))
		claims := NewClaims(c.Node(1), "job", patience)
		_, err = claims.Claim(t.Context(), planned)
		require.Error(t, err)
		require.NoError(t, c.Restart(2, 3))
		require.Zero(t, settled(t, claims).Skips)
	})
}

// One claim fails on a slow network. A plain claim with the same timeout is the control.
func TestReadsLeaveTimeForTheClaim(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const timeout = 500 * time.Millisecond
		c := locktest.New(t, locktest.Config{Replicas: 3, Seed: 1})
		followers, err := c.Followers(t.Context())
		require.NoError(t, err)
		n := c.Node(followers[0])
		c.Delay(150 * time.Millisecond)
		claims := NewClaims(n, "job", timeout)
		expired, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		_, err = claims.Claim(expired, time.Now())
		require.Error(t, err)
		var plain, adapter int
		for range 40 {
			next := time.Now().Add(time.Second)
			if won, _ := claims.Claim(t.Context(), time.Now()); won {
				adapter++
			}
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			if won, _ := n.ClaimTime(ctx, "control", time.Now()); won {
				plain++
			}
			cancel()
			time.Sleep(time.Until(next))
		}
		require.Greater(t, plain, 35)
		require.Greater(t, adapter, 35)
	})
}
