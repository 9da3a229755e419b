package locktype

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/queue"
)

func TestHeldErrorNamesAFewOfManyHolders(t *testing.T) {
	err := &HeldError{Name: "doc", Mode: queue.Shared, Holders: make([]Holder, 1000)}
	require.Equal(t, 3, strings.Count(err.Error(), " by "))
	require.True(t, strings.HasSuffix(err.Error(), " and others"), err)
}

func TestHeldErrorOfADelayedCountedLock(t *testing.T) {
	err := &HeldError{Name: "pool", Delayed: true, Limit: 4, Ahead: 1}
	require.EqualError(t, err, `quorumlock: "pool" is delayed by a lock delay, 0 of 4 permits, 1 ahead in the queue`)
}
