package discovery_test

import (
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testca"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
)

func TestStatusWarnsOfTheAuthority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		end := time.Now().Add(time.Minute)
		ca, err := testcluster.NewCA(t, "app-ca").Until(end)
		require.NoError(t, err)
		files := testcluster.WriteTLS(t, t.TempDir(), testca.Hosts("app-peers"), ca, ca)
		in := testcluster.New(t, testcluster.Discover(1), func(o *quorumlock.Options) { o.TLS = files }).Up().Nodes[0]
		require.WithinDuration(t, end, in.Status().Certificate, 0)
		require.Contains(t, in.Warnings(), `the certificate of the TLS authority "CN=app-ca" expires at`)

		renewed, err := ca.Until(end.Add(24 * time.Hour))
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(files.CA, renewed.PEM, 0o600))
		time.Sleep(2 * time.Second)
		require.NotContains(t, in.Warnings(), "TLS")

		time.Sleep(time.Minute)
		require.NoError(t, os.WriteFile(files.CA, ca.PEM, 0o600)) // which has expired by now
		time.Sleep(2 * time.Second)
		require.Contains(t, in.Warnings(), "the TLS files cannot be used, so this process could not restart")
		require.Contains(t, in.Warnings(), `"CN=app-ca" is valid only from`)
	})
}
