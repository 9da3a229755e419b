package discovery_test

import (
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testca"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestInstancesShareOneCertificate(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		ca, err := testca.New("own")
		require.NoError(t, err)
		otherCA, err := testca.New("other")
		require.NoError(t, err)
		certify := func(signer *testca.Authority, hosts ...string) func(*quorumlock.Options) {
			dir := t.TempDir()
			cert, key, err := signer.Sign(testca.Hosts(hosts...))
			require.NoError(t, err)
			require.NoError(t, testca.Write(dir, cert, key, signer.PEM))
			files := quorumlock.TLSFiles{Cert: filepath.Join(dir, testca.Cert), Key: filepath.Join(dir, testca.Key), CA: filepath.Join(dir, testca.CA)}
			return func(o *quorumlock.Options) { o.TLS = &files }
		}
		d := testcluster.New(t, testcluster.Discover(0))
		d.Configure = certify(ca, "app-peers", "localhost")
		client := d.Grow(6).Except(d.Voters()...)[0]
		requireHeld := holdBoth(client)
		d.Terminate(d.Voters()[0])
		d.AwaitHealthy(5 * time.Second)
		requireHeld()
		require.False(t, client.Status().Certificate.IsZero())
		require.False(t, client.Status().CertificateStart.IsZero())

		for _, stranger := range []struct {
			configure func(*quorumlock.Options)
			says      string
		}{
			{certify(ca, "another-service", "localhost"), "an instance needs one for another-service"},
			{certify(otherCA, "app-peers"), "unknown authority"},
			{nil, "TLS"},
		} {
			d.Configure = stranger.configure
			in := d.Add(1)[0]
			requireWaits(in, stranger.says)
			d.Kill(in)
		}
		requireHeld()
	})
}
