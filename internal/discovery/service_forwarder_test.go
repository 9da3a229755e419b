package discovery

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
)

// A scriptedReplica answers a call with its request, unless serve fails.
type scriptedReplica struct {
	Replica
	serve func(context.Context) error
}

func (r scriptedReplica) Call(ctx context.Context, call json.RawMessage, out io.Writer) error {
	_, _ = out.Write(call)
	return r.serve(ctx)
}

// forwarderTo returns the forwarder of an instance that follows the voters 1 to 3. Those host replicas of hostedCluster.
func (f *fixture) forwarderTo(hostedCluster *report.Cluster, serve func(context.Context, *testInstance) error) *ServiceForwarder {
	for n := 1; n <= 3; n++ {
		voter := f.open(n)
		voter.mu.Lock()
		voter.hosted = &hosted{cluster: hostedCluster, ctx: voter.Ctx, links: voter.Ctx,
			replica: scriptedReplica{serve: func(ctx context.Context) error { return serve(ctx, voter) }}}
		voter.mu.Unlock()
	}
	in := f.open(4)
	in.mu.Lock()
	defer in.mu.Unlock()
	in.followLocked(clusterOf(1, 1, 1, 2, 3))
	in.following.ran = true
	return Forwarding(in.Instance).NewServiceForwarder()
}

func viewOf(f *ServiceForwarder) forwardingView { return f.endpoint.Router.(forwardingView) }

func emptyRequest() (json.RawMessage, error) { return []byte("{}"), nil }

func TestWhichForwardedCallsAreRepeated(t *testing.T) {
	for name, c := range map[string]struct {
		fault        func(context.Context, *testInstance) error // at the first voter
		repeatedFrom Retry
		otherwise    error
	}{
		"refuses": {func(context.Context, *testInstance) error { return ErrNotServing }, RetryNever, nil},
		"stops":   {func(context.Context, *testInstance) error { return errs.ErrRemoved }, RetryAfterFailure, errs.ErrNoQuorum},
		"disconnects": {func(ctx context.Context, voter *testInstance) error {
			go voter.closeTransport()
			<-ctx.Done()
			return nil
		}, RetryAfterFailure, errs.ErrNoQuorum},
		"hangs": {func(ctx context.Context, _ *testInstance) error { <-ctx.Done(); return nil }, RetryHedged, context.DeadlineExceeded},
	} {
		for retry := range RetryHedged + 1 {
			runInBubble(t, fmt.Sprint(name, " ", retry), func(t *testing.T, f *fixture) {
				var calls, ended atomic.Int32
				var faulty atomic.Pointer[testInstance]
				forwarder := f.forwarderTo(clusterOf(1, 1), func(ctx context.Context, voter *testInstance) error {
					calls.Add(1)
					defer ended.Add(1)
					if faulty.CompareAndSwap(nil, voter); faulty.Load() == voter {
						return c.fault(ctx, voter)
					}
					return nil
				})
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				if _, err := forwarder.Forward(ctx, retry, emptyRequest); retry < c.repeatedFrom {
					require.ErrorIs(t, err, c.otherwise)
					require.EqualValues(t, 1, calls.Load())
				} else {
					require.NoError(t, err)
					_, err = forwarder.Forward(ctx, retry, emptyRequest)
					require.NoError(t, err)
					require.EqualValues(t, 3, calls.Load(), "the next call goes to the voter that has answered")
				}
				time.Sleep(time.Second)
				synctest.Wait()
				require.Equal(t, calls.Load(), ended.Load(), "no attempt outlives its call")
			})
		}
	}
}

func TestForwarderChoosesAVoter(t *testing.T) {
	succeed := func(context.Context, *testInstance) error { return nil }
	runInBubble(t, "of its own cluster", func(t *testing.T, f *fixture) {
		_, err := f.forwarderTo(clusterOf(2, 1), succeed).Forward(t.Context(), RetryHedged, emptyRequest)
		require.ErrorIs(t, err, errs.ErrNoQuorum)
	})
	runInBubble(t, "that knows the call", func(t *testing.T, f *fixture) {
		forwarder := f.forwarderTo(clusterOf(1, 1), succeed)
		l, err := f.hosts[5].Listen(":7000")
		require.NoError(t, err)
		older := peer.New(peer.Config{
			Self: peer.Identity{Cluster: "test", ElectionTimeout: time.Second}, Listener: l, Logger: viewOf(forwarder).in.Log,
			InstanceStream: func(s *peer.Stream) {
				for _, err := s.Receive(); err == nil; _, err = s.Receive() {
					_ = sendResult(s, errs.ErrFormat)
				}
			},
		})
		defer func() { require.NoError(t, older.Close()) }()
		older.Open()
		forwardTo := func(voters ...int) error {
			viewOf(forwarder).in.mu.Lock()
			viewOf(forwarder).in.setClusterLocked(clusterOf(1, 1, voters...))
			viewOf(forwarder).order.lastDial[addr(1)] = 9 // so that it comes last
			viewOf(forwarder).in.mu.Unlock()
			_, err := forwarder.Forward(t.Context(), RetryNever, emptyRequest)
			return err
		}
		err = forwardTo(5)
		require.ErrorIs(t, err, errs.ErrNoQuorum)
		require.ErrorContains(t, err, "upgrade it")
		time.Sleep(time.Second) // so that it is dialed again
		require.NoError(t, forwardTo(1, 5))
	})
	runInBubble(t, "that is alive", func(t *testing.T, f *fixture) {
		forwarder, start := f.forwarderTo(clusterOf(1, 1), succeed), time.Now()
		viewOf(forwarder).order.lastDial[addr(3)] = 9 // so that it comes last
		f.hosts[1].Crash()
		f.hosts[2].Freeze(true)
		_, err := forwarder.Forward(t.Context(), RetryNever, emptyRequest)
		require.NoError(t, err)
		require.Less(t, time.Since(start), 3*forwarder.hedgeDelay())
	})
}
