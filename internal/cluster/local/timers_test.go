package local

import (
	"cmp"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A naiveTimers is a list, and nothing else.
type naiveTimers []timer

func (a *naiveTimers) begin(id lockfsm.TimerID, at time.Time) {
	if !slices.ContainsFunc(*a, func(x timer) bool { return x.id == id }) {
		*a = append(*a, timer{id: id, deadline: at})
	}
}

func (a *naiveTimers) end(id lockfsm.TimerID) {
	*a = slices.DeleteFunc(*a, func(x timer) bool { return x.id == id })
}

func (a *naiveTimers) due(now time.Time) (over []lockfsm.TimerID) {
	for _, x := range *a {
		if !now.Before(x.deadline) {
			over = append(over, x.id)
		}
	}
	return over
}

func byID(a, b lockfsm.TimerID) int { return cmp.Compare(a.RequestSeq, b.RequestSeq) }

// Random times that begin, end, begin once more and are kept, against the list.
func TestTimersAgainstNaive(t *testing.T) {
	rng := testenv.Rand(t, 7)
	var a timerQueue
	var naive naiveTimers
	now := time.Now()
	for range testenv.Sized(t, 5_000, 1_000) {
		id := lockfsm.TimerID{RequestSeq: rng.Uint64N(60), Kind: lockfsm.MaxHold}
		switch rng.IntN(40) {
		default:
			at := now.Add(time.Duration(rng.IntN(100)) * time.Second)
			a.start(id, at)
			naive.begin(id, at)
		case 0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19:
			a.stop(id)
			naive.end(id)
		case 20, 21, 22, 23, 24:
			now = now.Add(time.Duration(rng.IntN(10)) * time.Second)
		case 25:
			running := make(map[lockfsm.TimerID]time.Duration)
			for range 20 {
				running[lockfsm.TimerID{RequestSeq: rng.Uint64N(60), Kind: lockfsm.MaxHold}] = time.Duration(rng.IntN(100)) * time.Second
			}
			a.reconcile(running, now)
			naive = slices.DeleteFunc(naive, func(x timer) bool { _, ok := running[x.id]; return !ok })
			for id, d := range running {
				naive.begin(id, now.Add(d))
			}
		}
		want := naive.due(now)
		got := a.expired(now, 1000)
		few := a.expired(now, 3)
		require.Len(t, few, min(3, len(want)))
		require.Subset(t, want, few)
		slices.SortFunc(want, byID)
		slices.SortFunc(got, byID)
		require.Equal(t, want, got)
		require.Len(t, a.byID, len(naive))
		require.Len(t, a.heap, len(naive))
		for _, x := range naive {
			at, ok := a.deadline(x.id)
			require.True(t, ok)
			require.Equal(t, x.deadline, at)
		}
		_, ok := a.deadline(lockfsm.TimerID{RequestSeq: 99})
		require.False(t, ok)
	}
}

// What is noted once stays as it is: who says it again does not put it off, and a
// snapshot neither.
func TestTimersIsNotPutOff(t *testing.T) {
	var a timerQueue
	now := time.Now()
	id, other := lockfsm.TimerID{RequestSeq: 1, Kind: lockfsm.MinHold}, lockfsm.TimerID{RequestSeq: 1, Kind: lockfsm.MaxHold}
	a.start(id, now.Add(time.Second))
	a.start(other, now.Add(2*time.Second))
	a.start(id, now.Add(time.Hour))
	a.reconcile(map[lockfsm.TimerID]time.Duration{id: time.Hour}, now)
	require.Equal(t, []lockfsm.TimerID{id}, a.expired(now.Add(time.Second), 9), "at the very moment, and it stays noted")
	require.Equal(t, []lockfsm.TimerID{id}, a.expired(now.Add(time.Hour), 9), "the other does not run")
	require.Empty(t, a.expired(now.Add(time.Second-1), 9))
	a.stop(id)
	a.stop(id)
	require.Empty(t, a.expired(now.Add(time.Hour), 9))
	require.Empty(t, a.expired(now.Add(time.Hour), 0))
}
