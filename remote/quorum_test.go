package remote

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"connectrpc.com/grpchealth"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/remote/quorumlockv1"
	"github.com/quorumlock/quorumlock/remote/quorumlockv1/quorumlockv1connect"
)

// A recordingTransport answers from a handler, once that has returned.
type recordingTransport struct{ http.Handler }

func (h recordingTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, testenv.Local(r))
	return w.Result(), nil
}

// inSimulatedService runs a test with the lock service of five replicas over a simulated log.
func inSimulatedService(t *testing.T, test func(t *testing.T, x *simtest.Sim, at func(replica uint64) quorumlockv1connect.LockServiceClient)) {
	synctest.Test(t, func(t *testing.T) {
		x := simtest.New(t, 1, false)
		defer x.Close()
		simtest.Elapse(5 * time.Second) // the feature level rises
		test(t, x, func(replica uint64) quorumlockv1connect.LockServiceClient {
			handler := NewHandler(x.Node(replica), HandlerOptions{})
			return quorumlockv1connect.NewLockServiceClient(&http.Client{Transport: recordingTransport{handler}}, "http://replica")
		})
	})
}

func requireNoQuorum(t *testing.T, err error) {
	t.Helper()
	require.Equal(t, connect.CodeUnavailable, connect.CodeOf(err), "%v", err)
	require.ErrorContains(t, err, "1 of 5 voters reachable")
}

func TestCutOffReplicaFailsCallsAtOnce(t *testing.T) {
	inSimulatedService(t, func(t *testing.T, x *simtest.Sim, at func(uint64) quorumlockv1connect.LockServiceClient) {
		ctx, ill := simtest.Soon(t), at(5)
		s, err := ill.OpenSession(ctx, &quorumlockv1.OpenSessionRequest{Numbered: true})
		require.NoError(t, err)
		x.Cut(5)
		cut := time.Now()
		stream, err := ill.Watch(ctx, &quorumlockv1.WatchRequest{})
		require.NoError(t, err)
		require.False(t, stream.Receive())
		requireNoQuorum(t, stream.Err())
		require.Less(t, time.Since(cut), 2*quorumlock.DefaultElectionTimeout)

		known, failed := time.Now(), func(_ any, err error) { t.Helper(); requireNoQuorum(t, err) }
		failed(ill.OpenSession(ctx, &quorumlockv1.OpenSessionRequest{Numbered: true}))
		failed(ill.KeepAlive(ctx, &quorumlockv1.KeepAliveRequest{SessionId: s.SessionId}))
		failed(ill.Acquire(ctx, &quorumlockv1.AcquireRequest{SessionId: s.SessionId, Name: "fast/job"}))
		failed(ill.Release(ctx, &quorumlockv1.ReleaseRequest{SessionId: s.SessionId, Name: "job"}))
		failed(ill.Describe(ctx, &quorumlockv1.DescribeRequest{Name: "job"}))
		failed(ill.List(ctx, &quorumlockv1.ListRequest{}))
		failed(ill.ClaimTick(ctx, &quorumlockv1.ClaimTickRequest{Job: "report"}))
		failed(ill.CloseSession(ctx, &quorumlockv1.CloseSessionRequest{SessionId: s.SessionId}))
		require.Zero(t, time.Since(known))
		h, err := healthChecker{node: x.Node(5)}.Check(ctx, &grpchealth.CheckRequest{})
		require.NoError(t, err)
		require.Equal(t, grpchealth.StatusNotServing, h.Status)

		x.Heal()
		_, err = ill.KeepAlive(ctx, &quorumlockv1.KeepAliveRequest{SessionId: s.SessionId})
		require.NoError(t, err, "it serves again at once, and has not closed the session")
	})
}

func TestOpenWatchEndsWithTheQuorum(t *testing.T) {
	inSimulatedService(t, func(t *testing.T, x *simtest.Sim, at func(uint64) quorumlockv1connect.LockServiceClient) {
		const wellFor = 3 * time.Second
		time.AfterFunc(wellFor/2, x.MoveLeader)
		time.AfterFunc(wellFor, func() { x.Cut(5) })
		begun := time.Now()
		stream, err := at(5).Watch(simtest.Soon(t), &quorumlockv1.WatchRequest{})
		require.NoError(t, err)
		require.True(t, stream.Receive(), "it had begun")
		for stream.Receive() {
		}
		requireNoQuorum(t, stream.Err())
		require.WithinRange(t, time.Now(), begun.Add(wellFor), begun.Add(wellFor+2*quorumlock.DefaultElectionTimeout))
	})
}

func TestClaimTickOutlastsAShortOutage(t *testing.T) {
	inSimulatedService(t, func(t *testing.T, x *simtest.Sim, at func(uint64) quorumlockv1connect.LockServiceClient) {
		x.Pause(1, true) // the claim reaches the log, and the replica learns that only after the outage
		time.AfterFunc(100*time.Millisecond, func() { x.Cut(3, 4, 5) })
		time.AfterFunc(4*time.Second, func() { x.Pause(1, false); x.Heal() })
		claim := &quorumlockv1.ClaimTickRequest{Job: "report", Run: &quorumlockv1.ClaimTickRequest_Tick{Tick: 1}}
		a, err := at(1).ClaimTick(simtest.Soon(t), claim)
		if err != nil { // a caller would ask again
			simtest.Elapse(5 * time.Second)
			a, err = at(1).ClaimTick(simtest.Soon(t), claim)
		}
		require.NoError(t, err)
		require.True(t, a.Claimed, "nobody runs the job")
	})
}

func TestWaitKeepsItsPlaceWhenTheQuorumIsLost(t *testing.T) {
	inSimulatedService(t, func(t *testing.T, x *simtest.Sim, at func(uint64) quorumlockv1connect.LockServiceClient) {
		ctx := simtest.Soon(t)
		held, err := x.Node(1).Acquire(ctx, "job")
		require.NoError(t, err)
		s, err := at(5).OpenSession(ctx, &quorumlockv1.OpenSessionRequest{Numbered: true})
		require.NoError(t, err)
		time.AfterFunc(10*time.Millisecond, func() { _, _ = x.Node(2).Acquire(ctx, "job") }) // waits behind the session
		time.AfterFunc(20*time.Millisecond, func() { x.Cut(5) })
		ask, begun := &quorumlockv1.AcquireRequest{SessionId: s.SessionId, Name: "job", Number: 1, WaitMs: 30_000}, time.Now()
		_, err = at(5).Acquire(ctx, ask)
		requireNoQuorum(t, err)
		require.Less(t, time.Since(begun), 2*quorumlock.DefaultElectionTimeout)

		time.AfterFunc(100*time.Millisecond, x.Heal) // what the first call has left to be done arrives
		time.AfterFunc(2*time.Second, func() { _ = held.Release(ctx) })
		grant, err := at(3).Acquire(ctx, ask)
		require.NoError(t, err)
		require.True(t, grant.Granted)
	})
}
