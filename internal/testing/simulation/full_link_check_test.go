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

// The manual allows a wait to queue again if its grant was forced out before its process heard of it.
func TestCheckerAllowsACallToQueueAgainAfterAForcedGrant(t *testing.T) {
	s := newSketch()
	earlier, later := s.hold(kindClient, "a", 3, 7, 8), s.hold(kindClient, "a", 2, 5, 6)
	earlier.Asked, later.Asked = at(1), at(2)
	s.shows(earlier, 3)
	s.force(earlier, 3)
	s.Forces[0].Token = 1
	require.Empty(t, check(s.History))

	s.hold(kindClient, "a", 1, 0.5, 3) // the operator has forced out another hold of the process
	found := check(s.History)
	require.Len(t, found, 1)
	require.Equal(t, "arrival order", found[0].check)
}
