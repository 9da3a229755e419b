package discovery

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/status"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
	"github.com/quorumlock/quorumlock/internal/link"
)

// checkPause reports whether the instance may serve after a check.
func (in *testInstance) checkPause() bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.checkPauseLocked()
	return in.MayServe()
}

func TestPausedVoterWhoseListFails(t *testing.T) {
	for _, join := range []bool{false, true} {
		runInBubble(t, fmt.Sprint("Join=", join), func(t *testing.T, f *fixture) {
			in, leader := f.open(1, func(cfg *Config) { cfg.Engine.Join = join }), leaderReport(clusterOf(1, 1, 1, 2), 2)
			in.follow(leader)
			in.invite(1, leader)
			require.True(t, in.checkPause())

			time.Sleep(10 * time.Second)
			synctest.Wait()
			require.False(t, in.MayServe(), "before it has noticed the pause")
			in.recordAnswer(nil, errors.New("no name server"), in.Uptime())
			require.False(t, in.checkPause(), "before it has tried the other address")
			in.ask(2)
			require.Equal(t, join, in.checkPause())
			in.answer(1, 2)
			require.True(t, in.checkPause())
		})
	}
}

func TestIsolatedVoter(t *testing.T) {
	runInBubble(t, "looks for a successor before it serves again", func(t *testing.T, f *fixture) {
		in := f.open(1)
		in.answer(1)
		time.Sleep(timing.MaxAnswerAge)
		in.settle(1)
		require.True(t, in.checkPause())
		in.requireFounds()
		lead := func() { // a fakeReplica never does
			synctest.Wait()
			in.mu.Lock()
			defer in.mu.Unlock()
			in.learnLocked(in.now(), leaderReport(in.state.Cluster(), 1), true /* listsUs */)
		}
		lead()
		in.answer(2)
		require.False(t, in.checkPause(), "an address that was not tried does not answer")
		in.answer(1, 2)
		for range timing.MaxAnswerAge / time.Second {
			in.ask(2)
			require.False(t, in.checkPause(), "the answer may be an older one from another cache")
			time.Sleep(time.Second)
			in.answer(1, 2)
			lead()
		}
		require.False(t, in.checkPause())
		in.ask(2)
		require.True(t, in.checkPause())
	})
}

func TestOpenLinkFailsAfterAPause(t *testing.T) {
	runInBubble(t, "before any check", func(t *testing.T, f *fixture) {
		in := f.open(1)
		in.settle(1)
		clientEnd, replicaEnd := link.Pipe()
		defer clientEnd.Close()
		guarded := in.requireFounds().cfg.GuardLink(replicaEnd)
		require.True(t, in.checkPause())
		require.NoError(t, guarded.Send([]byte("a lease")))
		time.Sleep(in.times.MaxPause)
		require.ErrorIs(t, guarded.Send([]byte("a lease")), status.ErrPaused)
	})
}
