package nettest

import (
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// The test follows both procedures of docs/OPERATIONS.md, each after a rolling update that has stalled.
func TestTurnTLSOnAndOff(t *testing.T) {
	testenv.SkipSlow(t)
	const usesTLS, lacksTLS = "Options.TLS is set here, but not at ", "Options.TLS is set at "
	synctest.Test(t, func(t *testing.T) {
		d := newDeployment(t, newNetwork()).up(2)
		stall := func(newSays, oldSays string) (old []*instance, added *instance) {
			old = d.except()
			requireHeld := old[0].holdBoth()
			added = d.add(1)[0]
			require.Contains(t, added.requireProbeFails(5*time.Second), newSays+old[0].address)
			for _, in := range old {
				require.Contains(t, strings.Join(in.Status().Warnings, "\n"), oldSays+added.address)
			}
			requireHeld()
			return old, added
		}

		d.configure = withNewAuthority(t)
		old, added := stall(usesTLS, lacksTLS)
		d.stop(old[0]) // the update goes on without the probe
		d.add(1)
		first := old[1].hold("job")
		added.requireProbeFails(probeWait)
		require.Empty(t, added.Status().Voters)
		require.NoError(t, first.Validate(within(t, time.Second)))
		d.stop(old[1])
		d.awaitHealthy(20 * time.Second)
		require.NotContains(t, strings.Join(added.Status().Warnings, "\n"), "TLS")
		second := added.hold("job")
		require.Greater(t, second.Token(), first.Token())

		d.configure = nil
		stall(lacksTLS, usesTLS)
		d.stop(d.instances...)
		require.Greater(t, d.up(2).instances[0].hold("job").Token(), second.Token())
	})
}

// Release 6691710f closes a connection that begins with TLS, and sends nothing.
func TestTurnTLSOnBesideAnInstanceThatOnlyCloses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDeployment(t, newNetwork())
		old := d.schedule()
		listener, err := old.host.Listen(old.address)
		require.NoError(t, err)
		defer func() { _ = listener.Close() }()
		go func() {
			for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
				_, _ = io.CopyN(io.Discard, conn, 1)
				_ = conn.Close()
			}
		}()
		d.configure = withNewAuthority(t)
		require.Contains(t, d.add(1)[0].requireProbeFails(probeWait), old.address+" closes the connection, as an instance without TLS may")
	})
}
