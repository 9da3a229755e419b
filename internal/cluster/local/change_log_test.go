package local

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/locktype"
)

// A testLog is the change log of a single group. Each change is named after its sequence number.
type testLog struct {
	changeLog
	t     *testing.T
	locks int    // in use
	value string // of each change
}

func newTestLog(t *testing.T, locks int) *testLog {
	c := &testLog{t: t, locks: locks}
	c.shareAmong(1)
	c.addWatchers(+1)
	return c
}

func (c *testLog) watch() *subscription { return c.subscribe(nameFilter{}, make(chan struct{}, 1)) }

func (c *testLog) change(times int) {
	c.beginAppend(c.locks)
	defer c.endAppend()
	for range times {
		if name := strconv.FormatUint(c.tailEnd(), 10); c.announce(name) {
			c.add(locktype.EventGranted, &lockfsm.Effect{Name: name}, nil, c.value)
		}
	}
}

// readSome reads the start of a range, and returns the rest.
func (c *testLog) readSome(s *subscription, unread changeRange) (rest changeRange, missed bool) {
	events, pages, missed := c.read(s, unread, func([]locktype.Event) {})
	require.Len(c.t, pages, len(events))
	for _, e := range events {
		if want := strconv.FormatUint(unread.first, 10); e.Name != want {
			c.t.Fatalf("got change %s in place of %s", e.Name, want)
		}
		unread.first++
	}
	return unread, missed
}

func (c *testLog) readAll(s *subscription, unread changeRange) (missed bool) {
	for unread.first < unread.end && !missed {
		unread, missed = c.readSome(s, unread)
	}
	return missed
}

func (c *testLog) catchUp(s *subscription) (missed bool) { return c.readAll(s, c.takeUnread(s)) }

func TestHowFarAWatcherMayFallBehind(t *testing.T) {
	for locks, limit := range map[int]int{0: RetainedChanges, 4000: RetainedChanges, 10_000: 40_000} {
		t.Run(fmt.Sprint(locks, " locks"), func(t *testing.T) {
			c := newTestLog(t, locks)
			inTime, late := c.watch(), c.watch()
			c.change(100)
			require.False(t, c.catchUp(inTime))
			require.False(t, c.catchUp(late))
			c.change(limit)
			require.False(t, c.catchUp(inTime))
			c.change(1)
			require.True(t, c.catchUp(late))
			require.False(t, c.catchUp(inTime))
		})
	}
}

func TestLogGrowsOnlyForAWatcherThatIsBehind(t *testing.T) {
	c := newTestLog(t, 100_000)
	quick := c.watch()
	c.subscribe(nameFilter{prefix: "quiet"}, make(chan struct{}, 1))
	burst := func() {
		for range 2 * RetainedChanges / 1000 {
			c.change(1000)
			require.False(t, c.catchUp(quick))
		}
	}
	burst()
	require.Len(t, c.segments, c.minSegments())

	slow := c.watch()
	c.change(2 * SegmentSize)
	rest, _ := c.readSome(slow, c.takeUnread(slow))
	burst()
	require.False(t, c.readAll(slow, rest), "what it has taken is kept")
	require.False(t, c.catchUp(slow), "and so is what came meanwhile")
	require.Len(t, c.segments, c.minSegments())

	burst()
	require.Greater(t, len(c.segments), c.minSegments())
	c.unsubscribe(slow)
	require.Len(t, c.segments, c.minSegments())
	require.Empty(t, c.subscriptions.readers)
	c.addWatchers(-1)
	require.Nil(t, c.segments)
}

func TestStuckWatcherTakesBoundedMemory(t *testing.T) {
	for name, test := range map[string]struct{ locks, valueLen, maxChanges int }{
		"by the locks in use": {locks: 10_000, maxChanges: 40_000},
		"by bytes":            {locks: 1_000_000, valueLen: 1024, maxChanges: maxRetainedBytes / 1024},
	} {
		t.Run(name, func(t *testing.T) {
			c := newTestLog(t, test.locks)
			c.value = strings.Repeat("v", test.valueLen)
			stuck := c.watch()
			for range test.maxChanges/SegmentSize + 4 {
				c.change(SegmentSize)
				require.LessOrEqual(t, len(c.segments), test.maxChanges/SegmentSize+2)
			}
			require.Len(t, c.segments, c.minSegments(), "nothing is kept for a watcher that will miss changes anyway")
			require.True(t, c.catchUp(stuck))
		})
	}
}

func TestEventsOutliveTheirSegment(t *testing.T) {
	c := newTestLog(t, 0)
	s := c.watch()
	c.change(1)
	early, _, _ := c.read(s, c.takeUnread(s), func([]locktype.Event) {})
	for range 2 {
		c.change(RetainedChanges)
		require.False(t, c.catchUp(s))
	}
	require.Equal(t, "0", early[0].Name)
}

func TestEveryWatcherMissesAReplacedState(t *testing.T) {
	for _, changes := range []int{0, 1, SegmentSize} {
		c := newTestLog(t, 100_000)
		behind, caughtUp := c.watch(), c.watch()
		c.change(changes)
		require.False(t, c.catchUp(caughtUp))
		c.invalidate()
		require.True(t, c.catchUp(behind), changes)
		require.True(t, c.catchUp(caughtUp), changes)
		c.change(1)
		require.False(t, c.catchUp(behind), changes)
	}
}
