package forward

import (
	"context"
	"encoding/json"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/exchange"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
)

func emptyRequest() (json.RawMessage, error) { return []byte("{}"), nil }

func TestWhichForwardedCallsAreRepeated(t *testing.T) {
	for name, c := range map[string]struct {
		fault        func(context.Context, *fakeInstance) error // at the first voter
		repeatedFrom Retry
		otherwise    error
	}{
		"refuses": {func(context.Context, *fakeInstance) error { return ErrNotServing }, RetryNever, nil},
		"stops":   {func(context.Context, *fakeInstance) error { return errs.ErrRemoved }, RetryAfterFailure, errs.ErrNoQuorum},
		"disconnects": {func(ctx context.Context, voter *fakeInstance) error {
			go func() { _ = voter.transport.Close() }()
			<-ctx.Done()
			return nil
		}, RetryAfterFailure, errs.ErrNoQuorum},
		"hangs": {func(ctx context.Context, _ *fakeInstance) error { <-ctx.Done(); return nil }, RetryHedged, context.DeadlineExceeded},
	} {
		for retry := range RetryHedged + 1 {
			runOnTestbed(t, fmt.Sprint(name, " ", retry), func(t *testing.T, b *testbed) {
				var calls, ended atomic.Int32
				var faulty atomic.Pointer[fakeInstance]
				forwarder := b.forwarderTo("ours", func(ctx context.Context, voter *fakeInstance) error {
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
	succeed := func(context.Context, *fakeInstance) error { return nil }
	runOnTestbed(t, "of its own cluster", func(t *testing.T, b *testbed) {
		_, err := b.forwarderTo("theirs", succeed).Forward(t.Context(), RetryHedged, emptyRequest)
		require.ErrorIs(t, err, errs.ErrNoQuorum)
	})
	runOnTestbed(t, "that knows the call", func(t *testing.T, b *testbed) {
		forwarder := b.forwarderTo("ours", succeed)
		b.open(5, func(_ *fakeInstance, s *peer.Stream) {
			for _, err := s.Receive(); err == nil; _, err = s.Receive() {
				_ = sendResult(s, errs.ErrFormat)
			}
		})
		forwardTo := func(voters ...int) error {
			b.sender.setVoters(voters...)
			_, err := forwarder.Forward(t.Context(), RetryNever, emptyRequest)
			return err
		}
		require.ErrorIs(t, forwardTo(5), errs.ErrNoQuorum)
		time.Sleep(time.Second) // so that it is dialed again
		require.NoError(t, forwardTo(5, 1))
	})
	runOnTestbed(t, "that is alive", func(t *testing.T, b *testbed) {
		forwarder, start := b.forwarderTo("ours", succeed), time.Now()
		b.hosts[1].machine.Crash()
		b.hosts[2].machine.Freeze(true)
		_, err := forwarder.Forward(t.Context(), RetryNever, emptyRequest)
		require.NoError(t, err)
		require.Less(t, time.Since(start), 3*forwarder.hedgeDelay())
	})
}

func TestForwarderSendsNothing(t *testing.T) {
	succeed := func(context.Context, *fakeInstance) error { return nil }
	for name, change := range map[string]func(*Voters){
		"the cluster has not run": func(v *Voters) { v.HasRun = false },
		"the cluster is silent":   func(v *Voters) { v.IsSilent = true },
	} {
		runOnTestbed(t, name, func(t *testing.T, b *testbed) {
			voters := b.sender.Voters()
			voters.WaitReason = name
			change(&voters)
			b.sender.voters.Store(&voters)
			_, err := b.forwarderTo("ours", succeed).Forward(t.Context(), RetryNever, emptyRequest)
			require.ErrorIs(t, err, errs.ErrNoQuorum)
			require.ErrorContains(t, err, name)
		})
	}
	runOnTestbed(t, "no voter hosts a replica", func(t *testing.T, b *testbed) {
		_, err := b.sender.NewServiceForwarder().Forward(t.Context(), RetryNever, emptyRequest)
		require.ErrorContains(t, err, "can forward the call to no voter")
	})
	runOnTestbed(t, "the request is too large", func(t *testing.T, b *testbed) {
		request := func() (json.RawMessage, error) { return json.Marshal(make([]byte, exchange.MaxMessageBytes)) }
		_, err := b.forwarderTo("ours", succeed).Forward(t.Context(), RetryNever, request)
		require.ErrorIs(t, err, errs.ErrInvalid)
	})
}
