package remotetest

import (
	"context"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/remote"
	"github.com/quorumlock/quorumlock/sessions"
)

// No function runs for the keys that a client has resumed from its former process, so its spread must free them.
func testSpreadAfterResuming(t *testing.T, s *service) {
	connect := func() *quorumlock.Node {
		client, err := remote.Connect(soon(t), remote.Options{Replicas: s.urls, SessionTTL: patience, Identity: []byte("the identity of a client that spreads keys")})
		require.NoError(t, err)
		t.Cleanup(func() { _ = client.Close() })
		return client
	}
	list := func(context.Context) ([]string, error) { return []string{"a"}, nil }
	lead := func(client *quorumlock.Node) (over chan error) {
		began := make(chan struct{})
		over = make(chan error, 1)
		go func() {
			over <- election.Spread(t.Context(), client, "resumed/", list, func(ctx context.Context, _ string, _ *election.Term) error {
				close(began)
				<-ctx.Done()
				return nil
			})
		}()
		receive(t, began)
		return over
	}
	former := connect()
	over := lead(former)
	require.NoError(t, former.Detach(soon(t)))
	require.ErrorIs(t, <-over, quorumlock.ErrClosed)

	next := connect()
	require.Len(t, next.Resumed(), 2)
	over = lead(next)
	require.NoError(t, next.Close())
	require.ErrorIs(t, <-over, quorumlock.ErrClosed)
}

// Two clients share the keys. When one stops, the other runs them all.
func testSpread(t *testing.T, s *service) {
	keys := []string{"a", "b", "c", "d", "e", "f"}
	var mu sync.Mutex
	leaders := make(map[string]string) // the client that runs each key
	runs := func(client string, want int) func() bool {
		return func() bool {
			mu.Lock()
			defer mu.Unlock()
			own := slices.DeleteFunc(slices.Collect(maps.Values(leaders)), func(c string) bool { return c != client })
			return len(leaders) == len(keys) && len(own) == want
		}
	}
	start := func(name string) (stop func()) {
		client := s.connect(t, name, nil)
		list := func(context.Context) ([]string, error) { return keys, nil }
		lead := func(ctx context.Context, key string, _ *election.Term) error {
			mu.Lock()
			assert.NotContains(t, leaders, key, "two leaders")
			leaders[key] = name
			mu.Unlock()
			<-ctx.Done()
			mu.Lock()
			defer mu.Unlock()
			delete(leaders, key)
			return nil
		}
		ctx, cancel := context.WithCancel(t.Context())
		over := make(chan error, 1)
		go func() { over <- election.Spread(ctx, client, "tenants/", list, lead, election.Value(name)) }()
		stop = sync.OnceFunc(func() {
			cancel()
			assert.ErrorIs(t, <-over, context.Canceled)
		})
		t.Cleanup(stop)
		return stop
	}

	stopFirst := start("first")
	start("second")
	// If a busy machine starts the second client late, its share moves only when both are established.
	require.Eventually(t, runs("second", len(keys)/2), time.Minute+patience, time.Millisecond)
	stopFirst()
	require.Eventually(t, runs("second", len(keys)), patience, time.Millisecond)
	for _, key := range keys {
		leader, err := election.LeaderOf(soon(t), s.Node(1), "tenants/"+key)
		require.NoError(t, err)
		require.Equal(t, "second", leader.Value)
		require.True(t, sessions.IsClient(leader.Replica))
	}
}
