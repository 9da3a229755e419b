package regions

import (
	"context"
	"crypto/tls"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/remote"
)

func errOf[T any](_ T, err error) error { return err }

// contextCalls has every method that takes a ctx. Package nettest has those of the root module.
func contextCalls(ctx context.Context, r *Regions, name string) map[string]func() error {
	job := strings.TrimPrefix(name, quorumlock.FastPrefix)
	return map[string]func() error{
		"Regions.Node":          func() error { return errOf(r.Node(ctx, name)) },
		"Regions.Acquire":       func() error { return errOf(r.Acquire(ctx, name)) },
		"Regions.TryAcquire":    func() error { return errOf(r.TryAcquire(ctx, name)) },
		"Regions.AcquireAll":    func() error { return errOf(r.AcquireAll(ctx, []string{name})) },
		"Regions.TryAcquireAll": func() error { return errOf(r.TryAcquireAll(ctx, []string{name})) },
		"Regions.Do":            func() error { return r.Do(ctx, name, func(context.Context, fencing.Token) error { return nil }) },
		"Regions.Describe":      func() error { return errOf(r.Describe(ctx, name)) },
		"Regions.ClaimTick":     func() error { return errOf(r.ClaimTick(ctx, job, 1)) },
		"Regions.ClaimTime":     func() error { return errOf(r.ClaimTime(ctx, job, time.Now())) },
		"Regions.Shutdown":      func() error { return r.Shutdown(ctx) },
		"Regions.List": func() (err error) {
			for _, err = range r.List(ctx, name) {
			}
			return err
		},
	}
}

func TestEveryContextCallIsInTheTable(t *testing.T) {
	tested := slices.AppendSeq([]string{"remote.Connect"}, maps.Keys(contextCalls(t.Context(), nil, "")))
	require.ElementsMatch(t, testenv.ContextCalls(t, ".", ".."), tested)
}

func TestEveryCallReturnsByItsContext(t *testing.T) {
	const deadline = 200 * time.Millisecond
	callAll := func(t *testing.T, r *Regions, connected bool) {
		check := func(row, name string) {
			ctx, cancel := context.WithTimeout(t.Context(), deadline)
			defer cancel()
			began := time.Now()
			if err := contextCalls(ctx, r, name)[row](); row != "Regions.Node" || !connected {
				assert.ErrorIs(t, err, context.DeadlineExceeded, row)
			}
			assert.LessOrEqual(t, time.Since(began), deadline, row)
		}
		var all sync.WaitGroup
		for i := range 100 { // which fill the link
			all.Go(func() { check("Regions.Describe", fmt.Sprintf("eu/%0500d", i)) })
		}
		synctest.Wait()
		for row := range contextCalls(t.Context(), r, "") {
			if row != "Regions.Shutdown" {
				all.Go(func() { check(row, "eu/job") })
				all.Go(func() { check(row, "fast/eu/job") })
			}
		}
		all.Wait()
		check("Regions.Shutdown", "")
	}
	t.Run("on a full link", func(t *testing.T) {
		simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
			var buffers simtest.Backpressure
			client, err := simtest.OpenClient(simtest.Soon(t), quorumlock.Options{}, buffers.Wrap(l.Dial))
			require.NoError(t, err)
			simtest.Acquired(t, client, "eu/held")
			simtest.Acquired(t, client, "fast/eu/job")
			l.Way.SetPaused(true)
			buffers.Stall(true)
			callAll(t, New(map[string]Cluster{"eu": Node(client)}, nil), true)
		})
	})
	t.Run("while a Cluster hangs", func(t *testing.T) {
		simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, _ *simtest.Links, client func() *quorumlock.Node) {
			late, resume := client(), make(chan struct{})
			callAll(t, New(map[string]Cluster{"eu": func(context.Context) (*quorumlock.Node, error) {
				<-resume
				return late, nil
			}}, nil), false)
			close(resume)
			synctest.Wait()
			require.ErrorIs(t, late.Status().Err, quorumlock.ErrClosed)
		})
	})
}

// The peer accepts a connection, and is frozen from then on.
func TestConnectReturnsByItsContext(t *testing.T) {
	for _, conf := range []*tls.Config{nil, {}} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		require.NoError(t, err)
		defer l.Close()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		returned := make(chan error, 1)
		go func() {
			returned <- errOf(remote.Connect(ctx, remote.Options{Replicas: []string{l.Addr().String()}, TLS: conf}))
		}()
		conn, err := l.Accept()
		require.NoError(t, err)
		defer conn.Close()
		cancel()
		select {
		case err := <-returned:
			require.ErrorIs(t, err, context.Canceled)
		case <-time.After(testenv.Patience):
			t.Fatal("Connect has not returned")
		}
	}
}
