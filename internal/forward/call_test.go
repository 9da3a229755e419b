package forward

import (
	"context"
	"encoding/json"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/testing/reporttest"
)

// reasonsToRefuse are the events after which an instance must begin no call.
var reasonsToRefuse = map[string]func(*fakeInstance){
	"paused":  func(in *fakeInstance) { in.paused.Store(true) },
	"leaving": func(in *fakeInstance) { in.stopServing() },
}

// runWithLeaders runs a test with a remote leader, and again with the sender as the leader.
func runWithLeaders(t *testing.T, name string, test func(t *testing.T, leader *fakeInstance, call func() error)) {
	for where, n := range map[string]int{"remote": 1, "self": 4} {
		runOnTestbed(t, name+" "+where, func(t *testing.T, b *testbed) {
			b.sender.leader.Store(&Leader{Address: reporttest.Addr(n), IsSelf: b.hosts[n] == b.sender})
			test(t, b.hosts[n], func() error {
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				return b.sender.CallLeader(ctx, []byte("{}"), io.Discard)
			})
		})
	}
}

func returning(err error) func(context.Context, json.RawMessage, io.Writer) error {
	return func(context.Context, json.RawMessage, io.Writer) error { return err }
}

func TestLeaderChecksBeforeEachCall(t *testing.T) {
	for name, event := range reasonsToRefuse {
		runWithLeaders(t, name, func(t *testing.T, leader *fakeInstance, call func() error) {
			require.ErrorIs(t, call(), errs.ErrNoQuorum, "it hosts no replica yet")
			leader.host("ours", returning(nil))
			require.NoError(t, call())
			event(leader)
			require.ErrorIs(t, call(), errs.ErrNoQuorum)
		})
	}
}

func TestStoppedLeaderDoesNotLookLikeAStoppedCaller(t *testing.T) {
	for name, stop := range map[string]error{"closed": errs.ErrClosed, "removed": errs.ErrRemoved} {
		runWithLeaders(t, name, func(t *testing.T, leader *fakeInstance, call func() error) {
			leader.host("ours", returning(stop))
			err := call()
			require.ErrorIs(t, err, errs.ErrNoQuorum)
			require.NotErrorIs(t, err, stop)
		})
	}
}

func TestCallLeader(t *testing.T) {
	runOnTestbed(t, "waits for a leader", func(t *testing.T, b *testbed) {
		b.sender.leader.Store(&Leader{WaitReason: "an election is running"})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		err := b.sender.CallLeader(ctx, []byte("{}"), io.Discard)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorContains(t, err, "an election is running")

		b.hosts[1].host("ours", returning(nil))
		time.AfterFunc(time.Minute, func() { b.sender.leader.Store(&Leader{Address: reporttest.Addr(1)}) })
		require.NoError(t, b.sender.CallLeader(t.Context(), []byte("{}"), io.Discard))
	})
	runWithLeaders(t, "cancels an abandoned call", func(t *testing.T, leader *fakeInstance, call func() error) {
		var canceled atomic.Int32
		leader.host("ours", func(ctx context.Context, _ json.RawMessage, _ io.Writer) error {
			<-ctx.Done()
			canceled.Add(1)
			return ctx.Err()
		})
		require.ErrorIs(t, call(), context.DeadlineExceeded)
		time.Sleep(time.Second)
		synctest.Wait()
		require.EqualValues(t, 1, canceled.Load())
	})
}
