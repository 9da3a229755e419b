package local

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/locktype"
)

// A reader who is behind by more than is kept is told so; one who is not, is not.
func TestWhatIsKept(t *testing.T) {
	c := changeLog{maxRetained: RetainedChanges}
	c.addWatchers(+1)
	own := func([]locktype.Event) {}
	first := c.next.Load()
	add := func(n int) {
		c.beginAppend()
		for range n {
			c.add(locktype.EventReleased, &lockfsm.Effect{Name: fmt.Sprint(c.tailEnd())}, nil, "")
		}
		c.endAppend()
	}
	add(100)
	early, _, missed := c.read(first+10, c.next.Load(), own)
	require.False(t, missed)
	require.Len(t, early, 90)
	add(RetainedChanges - 100)
	for next := first; next < c.next.Load(); {
		events, onPages, missed := c.read(next, c.next.Load(), own)
		require.False(t, missed)
		require.Len(t, onPages, len(events))
		for _, e := range events {
			require.Equal(t, fmt.Sprint(next), e.Name)
			next++
		}
	}
	require.Equal(t, fmt.Sprint(first+10), early[0].Name, "what was handed out stays")
	add(1)
	_, _, missed = c.read(first, c.next.Load(), own)
	require.True(t, missed)
	events, _, missed := c.read(first+1, c.next.Load(), own)
	require.False(t, missed)
	require.Equal(t, fmt.Sprint(first+1), events[0].Name)
	before := c.next.Load()
	c.invalidate()
	_, _, missed = c.read(before, c.next.Load(), own)
	require.True(t, missed)
	add(1)
	events, _, missed = c.read(c.next.Load()-1, c.next.Load(), own)
	require.False(t, missed)
	require.Len(t, events, 1)
	c.addWatchers(-1)
	require.Nil(t, c.ring)
}
