package discovery_test

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// openWithoutCredentials opens a node with the default of AllowPlaintext. It counts the sockets that the node asks for.
func openWithoutCredentials(t *testing.T, o quorumlock.Options) (*quorumlock.Node, *atomic.Int64) {
	o.AllowPlaintext = false
	sockets, platform := new(atomic.Int64), &probe.Overrides(&o).Platform
	listen, dial := platform.NetListen, platform.Dial
	platform.NetListen = func(address string) (net.Listener, error) {
		sockets.Add(1)
		return listen(address)
	}
	platform.Dial = func(ctx context.Context, address string) (net.Conn, error) {
		sockets.Add(1)
		return dial(ctx, address)
	}
	n, err := quorumlock.Open(o)
	require.NoError(t, err)
	t.Cleanup(func() { _ = n.Close() })
	return n, sockets
}

// The old pods have no credentials either, so they would accept the new pod.
func TestNewPodWithoutCredentialsFailsBeforeAnyContact(t *testing.T) {
	for name, isListed := range map[string]bool{"listed": true, "not listed yet": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := testcluster.New(t, testcluster.Discover(3)).Up().Settle()
				old := c.Running()
				requireHeld := holdStrict(old...)
				pod := c.Schedule()
				listed := testcluster.Addresses(old...)
				if isListed {
					listed = append(listed, pod.Address)
				}
				o := pod.StartOptions()
				o.Discover = func(context.Context) ([]string, error) { return listed, nil }

				n, sockets := openWithoutCredentials(t, o)
				err := n.Ready(testenv.Within(t, time.Second))
				require.ErrorIs(t, err, quorumlock.ErrOptions)
				require.ErrorContains(t, err, "Options.Secrets")
				require.ErrorContains(t, err, "QUORUMLOCK_ALLOW_PLAINTEXT")
				require.Equal(t, quorumlock.HealthFailed, n.Status().Health.Level)

				time.Sleep(time.Minute)
				require.Zero(t, sockets.Load())
				requireHeld()
			})
		})
	}
}

// A wildcard record for loopback can answer until the real records exist. The instance must not keep a cluster of its own.
func TestInstanceWithoutCredentialsStopsWhenItsListLeavesLoopback(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pod := testcluster.New(t, testcluster.Discover(0)).Schedule()
		var listed atomic.Value
		listed.Store("127.0.0.1:7000")
		o := pod.StartOptions()
		o.Discover = func(context.Context) ([]string, error) { return []string{listed.Load().(string)}, nil }
		n, _ := openWithoutCredentials(t, o)
		hold, err := n.Acquire(testenv.Within(t, time.Minute), "a")
		require.NoError(t, err)

		listed.Store(pod.Address)
		time.Sleep(5 * time.Second)
		require.ErrorIs(t, n.Status().Err, quorumlock.ErrOptions)
		require.Error(t, hold.Err())
	})
}

func TestReplicaWithoutCredentialsDialsNoOtherMachine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Members(1))
		o := c.Nodes[0].StartOptions()
		o.Address, o.Members = "127.0.0.1:7000", map[uint64]string{1: "127.0.0.1:7000"}
		n, sockets := openWithoutCredentials(t, o)
		require.NoError(t, n.Ready(testenv.Within(t, time.Minute)))
		before := sockets.Load()

		require.NoError(t, n.Admin().AddReplica(testenv.Within(t, time.Minute), 2, c.NewAddress()))
		time.Sleep(time.Minute)
		require.Equal(t, before, sockets.Load())
		require.Contains(t, fmt.Sprint(n.Status()), "is not a loopback address")
	})
}
