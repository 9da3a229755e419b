package election_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

func TestClientsThatMayNotReadTheLockAllWait(t *testing.T) {
	withJob(t, func(t *testing.T, x *simtest.Sim, j *cronJob, nodes []*quorumlock.Node) {
		var denials atomic.Int64
		caller := &link.Caller{MaxClients: 10, Authorize: func(_ context.Context, verb, name string) error {
			if verb == link.VerbDescribe && name == "report#singleton" {
				denials.Add(1)
				return errors.New("may not read")
			}
			return nil
		}}
		var serving sync.WaitGroup
		defer serving.Wait()
		pods := make([]*quorumlock.Node, 5)
		for i := range pods {
			pods[i], _ = connect(t, func(context.Context) (link.Stream, error) {
				return simtest.DialRemote(t.Context(), x.Node(4), caller, &serving)
			}, 0)
			defer pods[i].Close()
		}
		j.work = afterFirstRun(func(ctx context.Context, a attempt) error {
			<-ctx.Done()
			return ctx.Err()
		})
		stop := startEach(j, election.AtLeastOnce(), pods, 0)
		defer stop(pods...)
		advanceTo(65)
		lock, err := nodes[0].Describe(t.Context(), "report#singleton")
		require.NoError(t, err)
		require.Len(t, lock.Waiters, len(pods)-1)
		before := denials.Load()
		require.Positive(t, before)
		advanceTo(100)
		require.Equal(t, before, denials.Load(), "a waiter does not ask again")

		stop(j.all()[1].node)
		advanceTo(110)
		require.Equal(t, []int{0, 60, 60}, j.planned())
	})
}
