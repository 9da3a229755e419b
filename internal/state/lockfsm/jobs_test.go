package lockfsm

import (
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
