package regions

import (
	"context"
	"crypto/sha256"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/locktest"
)

// The successor of a crashed process waits for a lease, which is longer than an attempt to reach a region. Its callers need not.
func TestResumeAfterACrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const ttl = 30 * time.Second
		replica := locktest.New(t, locktest.Config{Replicas: 1, Seed: 1}).Node(1)
		secret := sha256.Sum256([]byte("an identity"))
		connect := func(ctx context.Context) (*quorumlock.Node, error) { // remote.Connect without sockets
			o := quorumlock.Options{SessionTTL: ttl}
			probe.Install(&o, &lab.Hardware{Clock: lab.NewClock().Now})
			return door.Connect(ctx, o, link.Route{Identity: &link.Identity{Secret: secret[:]}, Dial: func(context.Context) (link.Stream, error) {
				client, server := link.Pipe()
				go func() { _ = door.Core(replica).Serve(t.Context(), &link.Caller{MaxClients: 10}, server) }()
				return client, nil
			}})
		}
		crashed, err := connect(t.Context())
		require.NoError(t, err)
		_, err = crashed.Acquire(t.Context(), "us/job")
		require.NoError(t, err)
		require.NoError(t, crashed.Close())

		locks := New(map[string]Cluster{"us": withResumeWait(connect)}, nil)
		defer locks.Shutdown(t.Context())
		node := func() (*quorumlock.Node, error) {
			ctx, cancel := context.WithTimeout(t.Context(), 2*connectTimeout)
			defer cancel()
			return locks.Node(ctx, "us/job")
		}
		_, err = node()
		require.ErrorContains(t, err, "former process")
		time.Sleep(ttl - 2*connectTimeout)
		successor, err := node()
		require.NoError(t, err)
		require.Len(t, successor.Resumed(), 1)
		require.NoError(t, successor.Resumed()[0].Release(t.Context()))
		_, err = replica.TryAcquire(t.Context(), "us/job")
		require.NoError(t, err)
	})
}

// A Cluster of the application says nothing by timing out, so each of its attempts keeps its deadline.
func TestOwnClusterThatHangsIsTriedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var attempts atomic.Int32
		locks := New(map[string]Cluster{"us": func(ctx context.Context) (*quorumlock.Node, error) {
			attempts.Add(1)
			<-ctx.Done()
			return nil, ctx.Err()
		}}, nil)
		defer locks.Shutdown(t.Context())
		ctx, cancel := context.WithTimeout(t.Context(), 10*connectTimeout)
		defer cancel()
		_, err := locks.Node(ctx, "us/job")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Greater(t, attempts.Load(), int32(2))
	})
}
