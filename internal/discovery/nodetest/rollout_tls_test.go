package discovery_test

import (
	"bufio"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// Without AllowPlaintext, the rolling update stalls. If it is forced through, or all pods are stopped, a new cluster follows.
func TestTurnTLSOnAndOff(t *testing.T) {
	testenv.SkipSlow(t)
	const usesTLS, lacksTLS = "Options.TLS is set here, but not at ", "Options.TLS is set at "
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(2)).Up()
		stall := func(newSays, oldSays string) (old []*testcluster.Node, added *testcluster.Node) {
			old = d.Except()
			requireHeld := holdBoth(old[0])
			added = d.Add(1)[0]
			require.Contains(t, requireProbeFails(added, 5*time.Second), newSays+old[0].Address)
			for _, in := range old {
				require.Contains(t, strings.Join(in.Status().Warnings, "\n"), oldSays+added.Address)
			}
			requireHeld()
			return old, added
		}

		d.Configure = withNewAuthority(t)
		old, added := stall(usesTLS, lacksTLS)
		d.Terminate(old[0]) // the update goes on without the probe
		d.Add(1)
		first := old[1].Hold("job")
		requireProbeFails(added, probeWait)
		require.Empty(t, added.Status().Voters)
		require.NoError(t, first.Validate(testenv.Within(t, time.Second)))
		d.Terminate(old[1])
		d.AwaitHealthy(20 * time.Second)
		require.NotContains(t, strings.Join(added.Status().Warnings, "\n"), "TLS")
		second := added.Hold("job")
		require.Greater(t, second.Token(), first.Token())

		d.Configure = nil
		stall(lacksTLS, usesTLS)
		d.Terminate(d.Running()...)
		require.Greater(t, d.Grow(2).Running()[0].Hold("job").Token(), second.Token())
	})
}

// Release 6691710f closes a connection that begins with TLS, and sends nothing. It responds to a plaintext hello.
func TestTurnTLSOnBesideAnInstanceThatOnlyCloses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(0))
		old := d.Schedule()
		listener, err := old.Host.Listen(old.Address)
		require.NoError(t, err)
		defer func() { _ = listener.Close() }()
		go func() {
			for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
				const tlsHandshake = 22 // the type of the first record
				if first, err := bufio.NewReader(conn).ReadByte(); err == nil && first != tlsHandshake {
					_, _ = io.WriteString(conn, "a rejection")
				}
				_ = conn.Close()
			}
		}()
		d.Configure = withNewAuthority(t)
		require.Contains(t, requireProbeFails(d.Add(1)[0], probeWait), old.Address+" closes the connection, as an instance without TLS may")
	})
}

func TestProxyOfADeadInstanceIsNoTLSMismatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(0))
		dead := d.Schedule()
		listener, err := dead.Host.Listen(dead.Address)
		require.NoError(t, err)
		defer func() { _ = listener.Close() }()
		go func() {
			for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
				_ = conn.Close()
			}
		}()
		d.Configure = withNewAuthority(t)
		in := d.Add(1)[0]
		require.Contains(t, requireProbeFails(in, 15*time.Second), "no majority: "+dead.Address+" does not respond. Next step: Restart")
		require.NotContains(t, in.Warnings(), "Options.TLS")

		d.Terminate(in)
		withTLS := d.Configure
		d.Configure = func(o *quorumlock.Options) {
			withTLS(o)
			o.Join = true
		}
		d.Add(1)[0].AwaitSummary(quorumlock.HealthNoMajority, "Join is set")
	})
}
