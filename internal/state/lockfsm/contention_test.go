package lockfsm_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/lockfsmtest"
	"github.com/quorumlock/quorumlock/queue"
)

func TestOnlyAWaiterMakesALockContended(t *testing.T) {
	f := lockfsm.New(wire.Version)
	p := lockfsmtest.NewProposer(t, f, 1, 1)
	isContended := func() bool {
		p.Flush()
		return f.TakeContention()
	}
	p.Acquire(1, 1, "a")
	p.Take(1, 2, "shared", queue.Shared, 0, 0)
	p.Take(1, 3, "shared", queue.Shared, 0, 0)
	require.False(t, isContended(), "grants")
	p.Release(1, 2, "shared")
	require.False(t, isContended(), "a release without a waiter")

	p.Acquire(1, 4, "a")
	require.True(t, isContended(), "a request that waits")
	p.Take(1, 5, "shared", queue.Exclusive, 0, 0)
	require.True(t, isContended(), "a request with options that waits")
	p.Acquire(1, 6, "b")
	require.False(t, isContended(), "a grant of another lock")

	p.Release(1, 1, "a")
	require.True(t, isContended(), "a hand-off")
	p.Release(1, 4, "a")
	require.False(t, isContended(), "the release of the last holder")
}
