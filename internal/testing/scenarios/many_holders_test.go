package scenarios

import (
	"context"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// Whoever asks, and however the call ends, it does not pay for a copy of all holders.
func TestRefusalsDoNotCopyAllHolders(t *testing.T) {
	const few, many, calls = 16, 2000, 20
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		ctx, n, c := simtest.Soon(t), l.Node(1), client()
		hosting := simtest.ServiceCaller(n, &link.Caller{MaxClients: 10})
		session, _, err := hosting.Open(ctx, "worker.py", time.Minute)
		require.NoError(t, err)
		shared := func(name string, holders int) {
			var all sync.WaitGroup
			for range holders {
				all.Go(func() { simtest.Acquired(t, n, name, quorumlock.Shared()) })
			}
			all.Wait()
		}
		for _, tier := range []string{"", "fast/"} {
			shared(tier+"few", few)
			shared(tier+"many", many)
		}
		try := func(n *quorumlock.Node, tier string) func(string) error {
			return func(name string) error { _, err := n.TryAcquire(ctx, tier+name); return err }
		}
		for _, x := range []struct {
			what  string
			named int
			call  func(name string) error
		}{
			{"a replica's try", many, try(n, "")},
			{"a replica's wait", many, func(name string) error {
				ctx, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
				defer cancel()
				_, err := n.Acquire(ctx, name)
				return err
			}},
			{"a client's try", few, try(c, "")},
			{"a fast try", few, try(n, "fast/")},
			{"a hosted session's try", few, func(name string) error { _, err := hosting.Acquire(ctx, session, name, 0, simtest.Plain); return err }},
		} {
			allocated := func(name string, named int) uint64 {
				var held *quorumlock.HeldError
				require.ErrorAs(t, x.call(name), &held, x.what)
				require.Equal(t, named, len(held.Holders), x.what)
				var before, after runtime.MemStats
				runtime.ReadMemStats(&before)
				for range calls {
					require.IsType(t, held, x.call(name), x.what)
				}
				synctest.Wait()
				runtime.ReadMemStats(&after)
				return (after.TotalAlloc - before.TotalAlloc) / calls
			}
			small, large := allocated("few", few), allocated("many", x.named)
			t.Logf("%s: %d bytes with %d holders, %d with %d", x.what, small, few, large, many)
			require.Less(t, large, small+many*100, x.what) // a Holder has over 200 bytes
		}
		require.NoError(t, hosting.Close(ctx, session))
	})
}
