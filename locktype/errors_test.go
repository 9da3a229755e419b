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
