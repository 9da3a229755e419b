package election_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
)

// The clock of a synctest bubble stops when its test has returned. So a call that still needed a timer after its node had
// closed would panic the user's test.
func TestCallsReturnAtOnceWhenTheNodeCloses(t *testing.T) {
	withFleet(t, threeReplicas, func(t *testing.T, f *fleet) {
		failure := errors.New("the database is down")
		sick := election.Health(func(context.Context) error { return failure }, time.Minute)
		failTerm := func(context.Context, *election.Term) error { return failure }
		failKey := func(context.Context, string, *election.Term) error { return failure }
		ctx, node := context.Background(), f.Node(1)
		calls := map[string]func() error{
			"a failing Run":       func() error { return election.Run(ctx, node, "a", failTerm, election.Retry(time.Hour)) },
			"an unhealthy Run":    func() error { return election.Run(ctx, node, "b", failTerm, sick) },
			"a running Spread":    func() error { return f.spreadOf(4)(ctx, 1) },
			"a failing Spread":    func() error { return election.Spread(ctx, node, "c/", listOf("a"), failKey) },
			"an unhealthy Spread": func() error { return election.Spread(ctx, node, "d/", listOf("a"), failKey, sick) },
		}
		f.start(f.spreadOf(4), 2)
		results := map[string]chan error{}
		for name, call := range calls {
			result := make(chan error, 1)
			results[name] = result
			go func() { result <- call() }()
		}
		time.Sleep(30 * time.Second)
		require.NoError(t, node.Close())
		synctest.Wait()
		for name, result := range results {
			require.Len(t, result, 1, name)
			require.ErrorIs(t, <-result, quorumlock.ErrClosed, name)
		}
	})
}
