package lockfsm

import (
	"bytes"
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// A claim that is sent once more because nobody saw its answer gets that answer, and
// not a no. After a later tick was claimed it is a no: it errs on the side of not
// running.
func TestARepeatedClaimGetsTheSameAnswer(t *testing.T) {
	f := New(wire.Version)
	claim := func(replica, epoch, call uint64, tick int64) Cause {
		c := &wire.Command{Op: wire.ClaimTick, Name: "job", Extras: &wire.Extras{Tick: tick, CallID: call}}
		return f.claimTick(sessions.ID{Replica: replica, Epoch: epoch}, 0, c)
	}
	require.Zero(t, claim(1, 1, 7, 10))
	require.Zero(t, claim(1, 1, 7, 10), "the same call")
	require.Equal(t, CauseTickTaken, claim(1, 1, 8, 10), "another call of the same process")
	require.Equal(t, CauseTickTaken, claim(1, 2, 7, 10), "of its next life")
	require.Equal(t, CauseTickTaken, claim(2, 1, 7, 10), "of another replica")
	require.Zero(t, claim(1, 1, 7, 10))
	require.Zero(t, claim(2, 1, 7, 11))
	require.Equal(t, CauseTickTaken, claim(1, 1, 7, 10))
	require.Equal(t, int64(11), f.jobs["job"].Tick)
}

// claimAsClient claims a tick for a client, which a snapshot may name without knowing its process.
func claimAsClient(t *testing.T, f *FSM, name string, tick int64) {
	t.Helper()
	c := &wire.Command{Op: wire.ClaimTick, Name: name, Extras: &wire.Extras{Tick: tick, CallID: 1}}
	require.Zero(t, f.claimTick(sessions.ID{Replica: sessions.FirstClient, Epoch: 1}, 0, c))
}

func restoredCopy(t *testing.T, f *FSM) *FSM {
	t.Helper()
	restored, err := Restore(bytes.NewReader(f.View().Bytes()), wire.Version)
	require.NoError(t, err)
	return restored
}

func TestJobsWithPrefixReadsNoOtherJob(t *testing.T) {
	f := New(wire.Version)
	f.level = wire.Version
	for _, name := range []string{"c", "b/3", "b/2", "a", "b/1", "b"} {
		claimAsClient(t, f, name, 1)
	}
	require.Zero(t, f.forgetJob(&wire.Command{Name: "b/2"}))
	for _, f := range []*FSM{f, restoredCopy(t, f)} {
		f.restoreTick(wire.JobRecord{Job: "b/0", Tick: 1})
		for _, other := range []string{"a", "b", "c"} {
			f.jobs[other] = nil // a scan of the records would panic
		}
		var names []string
		for j := range f.View().JobsWithPrefix("b/") {
			names = append(names, j.Name)
		}
		require.Equal(t, []string{"b/0", "b/1", "b/3"}, names)
	}
}

// A past tick in milliseconds is larger than a future tick in seconds, and must not hide it.
func TestTickBoundsKeepEachUnitApart(t *testing.T) {
	f := New(wire.Version)
	f.level = wire.Version
	claimAsClient(t, f, "seconds", 1e9)
	claimAsClient(t, f, "seconds", 1e10-1)
	claimAsClient(t, f, "seconds, but earlier", 2e9)
	claimAsClient(t, f, "milliseconds", 1e12)
	claimAsClient(t, f, "lowest", math.MinInt64)
	claimAsClient(t, f, "highest", math.MaxInt64)
	for _, f := range []*FSM{f, restoredCopy(t, f)} {
		f.restoreTick(wire.JobRecord{Job: "from a backup", Tick: 1e15})
		require.Equal(t, []int64{9: 1e10 - 1, 12: 1e12, 15: 1e15, 18: math.MaxInt64}, f.View().TickBounds())
	}
}
