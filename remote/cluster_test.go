package remote

import (
	"context"
	"net/http/httptest"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A client finds its cluster among others by Options.Cluster, and its next process by the file beside its identity.
func TestClientFindsItsCluster(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), testenv.Patience)
	defer cancel()
	serve := func(name string) string {
		o := quorumlock.Dev()
		o.Cluster = name
		n, err := quorumlock.Open(o)
		require.NoError(t, err)
		server := httptest.NewServer(NewHandler(n, HandlerOptions{}))
		t.Cleanup(func() {
			require.NoError(t, n.Close())
			server.Close()
		})
		testcluster.AwaitReady(t, n)
		testenv.Eventually(t, "the feature level rises", func() bool { return n.Status().Level == n.Status().MaxLevel })
		return server.URL
	}
	own, staging, twin := serve("production"), serve("staging"), serve("production")
	file := filepath.Join(t.TempDir(), "client.id")
	first, err := Connect(ctx, Options{Replicas: []string{staging, staging, staging, own}, Cluster: "production", IdentityFile: file})
	require.NoError(t, err)
	_, err = first.Acquire(ctx, "job")
	require.NoError(t, err)
	require.NoError(t, first.Detach(ctx))

	for range 4 { // each begins at a random address
		next, err := Connect(ctx, Options{Replicas: []string{twin, staging, twin, own}, IdentityFile: file})
		require.NoError(t, err)
		require.Len(t, next.Resumed(), 1)
		require.NoError(t, next.Detach(ctx))
	}
}
