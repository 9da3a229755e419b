package local_test

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

func TestWatch(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		a, err := nodes[1].Acquire(simtest.Soon(t), "jobs/a")
		require.NoError(t, err)
		other, err := nodes[1].Acquire(simtest.Soon(t), "other")
		require.NoError(t, err)
		events := simtest.Watching(t, nodes[3], "jobs/")
		require.Equal(t, []string{fmt.Sprintf("snapshot  jobs/a=%d", a.Token()), "synced "}, simtest.EventTexts(events))
		require.NoError(t, other.Release(simtest.Soon(t)))
		s, err := nodes[2].OpenSession(simtest.Soon(t))
		require.NoError(t, err)
		got := make(chan error, 1)
		go func() {
			_, err := s.Acquire(t.Context(), "jobs/a")
			got <- err
		}()
		synctest.Wait()
		require.NoError(t, a.Release(simtest.Soon(t)))
		require.NoError(t, <-got)
		require.NoError(t, nodes[4].Admin().ForceClose(simtest.Soon(t), s.ID(), quorumlock.Audit{By: "ops", Reason: "gone mad"}))
		require.Equal(t, []string{"queued jobs/a", fmt.Sprintf("released jobs/a %d", a.Token()), fmt.Sprintf("granted jobs/a %d", a.Token()+2),
			fmt.Sprintf(`lost jobs/a %d: quorumlock: revoked by "ops": "gone mad"`, a.Token()+2)}, simtest.EventTexts(events))
	})
}
