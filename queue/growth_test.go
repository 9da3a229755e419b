package queue

import (
	"slices"
	"testing"
	"unsafe"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestAheadInLongQueues(t *testing.T) {
	rnd := testenv.Rand(t, 0)
	var l Queue
	var want []*Claim
	for step := range 6_000 {
		growing := step/1500%2 == 0 // so that it crosses shortQueue in both directions
		switch k := rnd.IntN(10); {
		case len(want) == 0 || k < 2 || k < 5 && growing:
			want = append(want, new(Claim))
			l.Wait(want[len(want)-1])
		case k < 7 && growing:
			i := rnd.IntN(len(want))
			c := want[i]
			l.Prefer(c)
			want = slices.Insert(slices.Delete(want, i, i+1), 0, c)
		case k == 9:
			l.Hold(want[0], 1)
			want = want[1:]
		default:
			i := rnd.IntN(len(want))
			want[i].Leave()
			want = slices.Delete(want, i, i+1)
		}
		for i, c := range want {
			if c.Ahead() != i {
				t.Fatalf("step %d: waiter %d of %d has %d ahead", step, i, len(want), c.Ahead())
			}
		}
	}
}

// The list is cut behind its head, so a walk would count one waiter.
func TestAheadDoesNotWalkTheQueue(t *testing.T) {
	var l Queue
	for range 10_000 {
		l.Wait(new(Claim))
	}
	l.waiters.head.next = nil
	require.Equal(t, 9_999, l.waiters.tail.Ahead())
}

// The words of the other holders are cleared, so a grant that read them would take slot 0.
func TestGrantSkipsTakenSlots(t *testing.T) {
	var s permitSet
	s.take(10_000)
	s.free([]uint32{9_000, 9_999})
	clear(s.used[:9_000/64])
	require.Equal(t, []uint32{9_000, 9_999, 10_000}, s.take(3))
}

func TestEndDelayMovesFewOthers(t *testing.T) {
	const n = 500
	var l Queue
	for id := range uint64(n) {
		l.AddDelay(Delay{ID: id})
	}
	want, moved := slices.Clone(l.Delays()), 0
	for _, id := range testenv.Rand(t, 0).Perm(n)[1:] {
		before := len(l.delays.all)
		l.EndDelay(uint64(id))
		l.EndDelay(uint64(id))
		if len(l.delays.all) != before {
			moved += len(l.delays.all)
		}
		want = slices.DeleteFunc(want, func(d Delay) bool { return d.ID == uint64(id) })
		require.True(t, slices.Equal(want, l.Delays()))
	}
	require.LessOrEqual(t, moved, n)
	require.True(t, l.Delayed())
	l.EndDelay(want[0].ID)
	require.True(t, l.Empty())
}

func TestDelaysWithUnsortedIDs(t *testing.T) {
	var l Queue
	for _, id := range []uint64{5, 9, 2, 7, 2} {
		l.AddDelay(Delay{ID: id})
	}
	l.EndDelay(2)
	require.Equal(t, []Delay{{ID: 5}, {ID: 9}, {ID: 7}}, l.Delays())
}

// Every lock that is not a record pays for these, in the allocator's size classes.
func TestSizes(t *testing.T) {
	require.LessOrEqual(t, int(unsafe.Sizeof(Claim{})), 176)
	require.LessOrEqual(t, int(unsafe.Sizeof(Queue{})), 144)
}
