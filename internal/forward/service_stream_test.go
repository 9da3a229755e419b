package forward

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
)

func TestVoterChecksBeforeEachCall(t *testing.T) {
	for name, event := range reasonsToRefuse {
		runOnTestbed(t, name, func(t *testing.T, b *testbed) {
			served := make(chan *fakeInstance, 4)
			forwarder := b.forwarderTo("ours", func(_ context.Context, voter *fakeInstance) error {
				served <- voter
				return nil
			})
			_, err := forwarder.Forward(t.Context(), RetryNever, emptyRequest)
			require.NoError(t, err)
			first := <-served
			event(first)
			_, err = forwarder.Forward(t.Context(), RetryNever, emptyRequest)
			require.NoError(t, err, "a refused call may go to another voter")
			require.True(t, first != <-served, "the first voter has served the call")
		})
	}
}

func TestStreamEndsDuringACall(t *testing.T) {
	for name, event := range map[string]func(sender, voter *fakeInstance){
		"the sender gives its cluster up": func(sender, _ *fakeInstance) { sender.giveUpCluster() },
		"the replica stops":               func(_, voter *fakeInstance) { voter.stopReplica() },
	} {
		runOnTestbed(t, name, func(t *testing.T, b *testbed) {
			ctxErr := make(chan error, 1)
			forwarder := b.forwarderTo("ours", func(ctx context.Context, voter *fakeInstance) error {
				event(b.sender, voter)
				time.Sleep(time.Second)
				synctest.Wait()
				ctxErr <- ctx.Err()
				return nil
			})
			_, err := forwarder.Forward(t.Context(), RetryNever, emptyRequest)
			require.ErrorIs(t, err, errs.ErrNoQuorum)
			require.Error(t, <-ctxErr, "the call is canceled at the voter")
		})
	}
}

// The streams to the former cluster close in the background, so they can still be open when the next call arrives.
func TestStreamServesOnlyItsOwnCluster(t *testing.T) {
	runOnTestbed(t, "same addresses", func(t *testing.T, b *testbed) {
		forwarder := b.forwarderTo("ours", func(context.Context, *fakeInstance) error { return nil })
		_, err := forwarder.Forward(t.Context(), RetryNever, emptyRequest)
		require.NoError(t, err)
		b.sender.follow("next", 1, 2, 3)
		_, err = forwarder.Forward(t.Context(), RetryNever, emptyRequest)
		require.ErrorIs(t, err, errs.ErrNoQuorum)
	})
}
