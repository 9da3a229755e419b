package discovery_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testca"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// Each replica has a certificate for its own host, so a member answers only the hosts that it lists.
func TestPeersGrowAndHealOverTLS(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ca, err := testca.New("replicas")
		require.NoError(t, err)
		d := testcluster.New(t, testcluster.Discover(0))
		start := func(in *testcluster.Node) {
			dir := t.TempDir()
			cert, key, err := ca.Sign(testca.Hosts(in.Host.IP().String()))
			require.NoError(t, err)
			require.NoError(t, testca.Write(dir, cert, key, ca.PEM))
			d.Configure = func(o *quorumlock.Options) {
				o.Discover, o.Peers, o.Address = nil, d.List.At(time.Now()), in.Address
				o.TLS = &quorumlock.TLSFiles{Cert: filepath.Join(dir, testca.Cert), Key: filepath.Join(dir, testca.Key), CA: filepath.Join(dir, testca.CA)}
			}
			in.Start()
		}
		first := []*testcluster.Node{d.Schedule(), d.Schedule()}
		for _, in := range first {
			start(in)
		}
		for _, in := range first {
			require.NoError(t, in.Ready(testenv.Within(t, time.Minute)))
		}

		added := d.Schedule()
		start(added)
		testenv.Await(t, time.Minute, func() error {
			if h := added.Status().Health; !strings.Contains(h.Summary, "is not among its Peers") {
				return fmt.Errorf("health is %v", h)
			}
			return nil
		})
		for _, in := range first {
			d.Crash(in)
			start(in)
			require.NoError(t, in.Ready(testenv.Within(t, time.Minute)))
		}
		d.AwaitHealthy(time.Minute)

		d.Crash(first[0])
		require.NoError(t, os.RemoveAll(first[0].Options.Dir))
		start(first[0])
		d.AwaitHealthy(time.Minute)
	})
}
