package dashboard

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"

	"go.uber.org/goleak"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/simnet"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

// patience bounds what a test waits for.
const patience = testenv.Patience

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// withReplicas runs a test in a bubble, with a cluster of the real engine.
func withReplicas(t *testing.T, replicas int, test func(*testing.T, []*quorumlock.Node)) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.Locktest(t, locktest.Config{Replicas: replicas, Options: nameOwner})
		var nodes []*quorumlock.Node
		for _, id := range c.Replicas() {
			nodes = append(nodes, c.Node(id))
		}
		test(t, nodes)
	})
}

func nameOwner(o *quorumlock.Options) { o.Owner = fmt.Sprint("owner-", o.ReplicaID) }

// simulate opens three nodes over a simulated log, in a bubble of testing/synctest.
func simulate(t *testing.T, groups int, changes ...func(*quorumlock.Options)) (sim *simlog.Sim, nodes []*quorumlock.Node) {
	t.Helper()
	sim, install := testcluster.Simulated(t, 3)
	for id := range uint64(3) {
		o := quorumlock.Options{ReplicaID: id + 1, Dir: t.TempDir(), Groups: groups, SessionTTL: testcluster.SessionTTL}
		for _, change := range append(changes, nameOwner, install) {
			change(&o)
		}
		n, err := quorumlock.Open(o)
		require.NoError(t, err)
		t.Cleanup(func() { _ = n.Close() })
		nodes = append(nodes, n)
	}
	testcluster.AwaitReady(t, nodes...)
	return sim, nodes
}

// serveInMemory is httptest.NewServer for a bubble, whose clock stands still while a goroutine reads from a socket.
// Only the server's own Client reaches it, and counts as a caller on the same machine.
func serveInMemory(t *testing.T, h http.Handler) *httptest.Server {
	t.Helper()
	return startInMemory(t, h, (*httptest.Server).Start)
}

func startInMemory(t *testing.T, h http.Handler, start func(*httptest.Server)) *httptest.Server {
	t.Helper()
	host := simnet.New(simnet.Config{}).NewHost("")
	l, err := host.Listen(":80")
	require.NoError(t, err)
	local := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { h.ServeHTTP(w, testenv.Local(r)) })
	server := &httptest.Server{Listener: l, Config: &http.Server{Handler: local}}
	start(server)
	t.Cleanup(server.Close)
	transport := server.Client().Transport.(*http.Transport)
	transport.DialContext = func(ctx context.Context, _, address string) (net.Conn, error) { return host.Dial(ctx, address) }
	if server.TLS != nil {
		transport.TLSClientConfig.ServerName = server.Certificate().DNSNames[0]
	}
	return server
}
