package remotetest

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/remote"
	v1 "github.com/quorumlock/quorumlock/remote/quorumlockv1"
	"github.com/quorumlock/quorumlock/remote/quorumlockv1/quorumlockv1connect"
)

// longMs is a TTL or a wait that outlasts a test.
const longMs = 10 * 60 * 1000

// A caller makes one call of the lock service.
type caller func(ctx context.Context, method string, request, response any) error

func grpcCaller(t *testing.T, url string) caller {
	channel, err := grpc.NewClient("passthrough:///"+strings.TrimPrefix(url, "http://"),
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy())
	require.NoError(t, err)
	t.Cleanup(func() { _ = channel.Close() })
	return func(ctx context.Context, method string, request, response any) error {
		return channel.Invoke(ctx, "/"+quorumlockv1connect.LockServiceName+"/"+method, request, response)
	}
}

// serveStreams serves h with a limit of HTTP/2 streams on a connection, 0 for the default.
func serveStreams(t *testing.T, h http.Handler, streams int) *httptest.Server {
	server := httptest.NewUnstartedServer(h)
	server.Config.Protocols, server.Config.HTTP2 = remote.Protocols(), &http.HTTP2Config{MaxConcurrentStreams: streams}
	server.Start()
	t.Cleanup(server.Close)
	return server
}

func (call caller) open(t *testing.T) string {
	var session v1.OpenSessionResponse
	require.NoError(t, call(soon(t), "OpenSession", &v1.OpenSessionRequest{TtlMs: longMs, Numbered: true}, &session))
	return session.SessionId
}

func awaitWaiters(ctx context.Context, t *testing.T, node *quorumlock.Node, name string, n int) {
	t.Helper()
	testenv.Eventually(t, "the waiters", func() bool {
		require.NoError(t, context.Cause(ctx), "before %d calls waited", n)
		info, err := node.Describe(ctx, name)
		return err == nil && len(info.Waiters) == n
	})
}

// requireRenewalBesideWaits has a holder renew and release through call, while so many others wait through it.
func requireRenewalBesideWaits(t *testing.T, node *quorumlock.Node, call caller, waits int) {
	ctx, name, holder, waiter := soon(t), t.Name(), call.open(t), call.open(t)
	require.NoError(t, call(ctx, "Acquire", &v1.AcquireRequest{SessionId: holder, Name: name, Number: 1}, new(v1.AcquireResponse)))
	waiters, waiting := errgroup.WithContext(ctx)
	grants := make([]v1.AcquireResponse, waits)
	for i := range waits {
		request := &v1.AcquireRequest{SessionId: waiter, Name: name, Number: uint64(i + 1), Mode: v1.Mode_MODE_SHARED, WaitMs: longMs}
		waiters.Go(func() error { return call(ctx, "Acquire", request, &grants[i]) })
		// grpc-go resends a call that crosses a GOAWAY only on its first attempt. In batches, no call meets two drained connections.
		if started := i + 1; started%100 == 0 || started == waits {
			awaitWaiters(waiting, t, node, name, started)
		}
	}

	require.NoError(t, call(ctx, "KeepAlive", &v1.KeepAliveRequest{SessionId: holder}, new(v1.KeepAliveResponse)))
	require.NoError(t, call(ctx, "Release", &v1.ReleaseRequest{SessionId: holder, Name: name, Number: 1}, new(v1.ReleaseResponse)))
	require.NoError(t, waiters.Wait())
	for i := range grants {
		require.True(t, grants[i].Granted)
	}
}

func TestWaitsDoNotStarveRenewals(t *testing.T) {
	t.Parallel()
	node := testcluster.Single(t, quorumlock.Options{})
	handler := remote.NewHandler(node, remote.HandlerOptions{})
	t.Run("default limit", func(t *testing.T) {
		requireRenewalBesideWaits(t, node, grpcCaller(t, serveStreams(t, handler, 0).URL), 600)
	})
	t.Run("lower limit", func(t *testing.T) {
		requireRenewalBesideWaits(t, node, grpcCaller(t, serveStreams(t, handler, 20).URL), 20)
	})
	t.Run("proxy", func(t *testing.T) {
		proxy, err := remote.NewProxy([]string{serveStreams(t, handler, 0).URL}, nil)
		require.NoError(t, err)
		requireRenewalBesideWaits(t, node, grpcCaller(t, serveStreams(t, proxy, 0).URL), 300)
	})
}

// With a limit of one stream, each Acquire drains its connection, and so sends its header before it knows its outcome.
func TestCallThatDrainsItsConnection(t *testing.T) {
	t.Parallel()
	handler := remote.NewHandler(testcluster.Single(t, quorumlock.Options{}), remote.HandlerOptions{})
	direct := serveStreams(t, handler, 0).URL
	proxy, err := remote.NewProxy([]string{direct}, nil)
	require.NoError(t, err)
	session := grpcCaller(t, direct).open(t)
	transport := &http.Transport{Protocols: new(http.Protocols)}
	transport.Protocols.SetUnencryptedHTTP2(true)
	defer transport.CloseIdleConnections()

	for _, url := range []string{serveStreams(t, handler, 1).URL, serveStreams(t, proxy, 1).URL} {
		unknown := &v1.AcquireRequest{SessionId: "unknown", Name: "report"}
		err := grpcCaller(t, url)(soon(t), "Acquire", unknown, new(v1.AcquireResponse))
		require.Equal(t, codes.NotFound, status.Code(err), "%v", err)

		for _, options := range [][]connect.ClientOption{
			{connect.WithProtoJSON()}, {connect.WithSendGzip()}, {connect.WithGRPC(), connect.WithSendGzip()}, {connect.WithGRPCWeb()},
		} {
			client := quorumlockv1connect.NewLockServiceClient(&http.Client{Transport: transport}, url, options...)
			grant, err := client.Acquire(soon(t), &v1.AcquireRequest{SessionId: session, Name: "report", Number: 1})
			require.NoError(t, err)
			require.True(t, grant.Granted)
			_, err = client.Acquire(soon(t), unknown)
			require.Error(t, err, "a failure must not read as an answer")
		}
	}
}
