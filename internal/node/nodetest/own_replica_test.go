package node_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestVotersMoveToTheirOwnReplicasWithTheirLocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Discover(2)).Up()
		var holds []*quorumlock.Hold
		for i, n := range c.Running() {
			holds = append(holds, n.Hold(fmt.Sprint("strict/", i)), n.Hold(fmt.Sprint(quorumlock.FastPrefix, i)))
		}
		time.Sleep(3 * time.Second)
		require.Len(t, c.Voters(), 1)
		for _, n := range c.Running() {
			require.Equal(t, c.Voters()[0].ID(), n.Status().Link, "an instance without a vote stays at the voter")
		}

		c.Grow(1)
		for _, n := range c.Running() {
			testenv.Eventually(t, n.Name+" is linked to its own replica", func() bool { return n.ID() != 0 && n.Status().Link == n.ID() })
		}
		time.Sleep(15 * time.Second) // longer than any lease
		for _, h := range holds {
			require.NoError(t, h.Err())
			require.NoError(t, h.Release(testenv.Within(t, time.Minute)))
		}
	})
}
