package simulation

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCheckerFindsCallsOfAClientOutOfOrder(t *testing.T) {
	s := newSketch()
	earlier, later := s.hold(kindClient, "a", 2, 5, 6), s.hold(kindClient, "a", 1, 3, 4)
	earlier.Asked, later.Asked = at(1), at(2)
	found := check(s.History)
	require.Len(t, found, 1)
	require.Equal(t, "arrival order", found[0].check)
	earlier.Asked, later.Asked = later.Asked, earlier.Asked
	require.Empty(t, check(s.History))
}
