package replica_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/cluster/backup"
	"github.com/quorumlock/quorumlock/internal/engine/datadir"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// onMachine runs f on a thread whose hostname is name, also for the engine.
func onMachine(t *testing.T, name string, f func()) {
	t.Helper()
	skip := make(chan error, 1)
	go func() {
		defer close(skip)
		runtime.LockOSThread() // never unlocked: the thread ends with the goroutine
		if err := syscall.Unshare(syscall.CLONE_NEWUTS); err != nil {
			skip <- err
			return
		}
		if err := syscall.Sethostname([]byte(name)); err != nil {
			skip <- err
			return
		}
		f()
	}()
	if err := <-skip; errors.Is(err, syscall.EPERM) {
		t.Skip("no leave to have a hostname of its own")
	} else {
		require.NoError(t, err)
	}
}

// A directory that goes with a container is used under whatever hostname that has, once
// Options.Host names it: with its log and the snapshots of all former hostnames. Without it the
// hostname is pinned as ever.
func TestHostInPlaceOfTheHostname(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		var last fencing.Token
		c := testcluster.New(t, testcluster.Members(1), simtest.Brisk, testcluster.SnapshotEvery(40))
		o := c.Replica(1).Options
		use := func(name, host string) (err error) {
			t.Helper()
			onMachine(t, name, func() {
				o := o
				o.Host = host
				var n *quorumlock.Node
				if n, err = c.Open(o); err != nil {
					return
				}
				ctx := testenv.Within(t, testenv.Patience)
				for range 100 {
					if err == nil {
						err = n.Do(ctx, "job", func(_ context.Context, token fencing.Token) error {
							if token <= last {
								return fmt.Errorf("token %d after %d", token, last)
							}
							last = token
							return nil
						})
					}
				}
				err = errors.Join(err, n.Close())
			})
			return err
		}
		refused := func(name, host, says string) {
			t.Helper()
			err := use(name, host)
			require.ErrorIs(t, err, quorumlock.ErrDirectory)
			require.ErrorContains(t, err, says)
		}
		require.NoError(t, use("pod-a", ""))
		refused("pod-b", "", `set Options.Host to "pod-a"`)
		refused("pod-b", "payments-1", `belongs to host "pod-a", but this host is "payments-1"`)
		testenv.Eventually(t, "a snapshot", func() bool { // Close does not wait for one
			found, err := datadir.Inspect(o.Dir)
			require.NoError(t, err)
			if found.Groups[0].Snapshot == 0 {
				require.NoError(t, use("pod-a", ""))
			}
			return found.Groups[0].Snapshot != 0
		})

		require.NoError(t, use("pod-c", "pod-a"), "by the name that it had")
		require.NoError(t, use("pod-a", "pod-a"))
		require.NoError(t, use("pod-d", "pod-a"))
		require.NoError(t, use("pod-a", ""), "it is there")
		refused("pod-a", "payments-1", "pod-a") // a name that was given stays
		refused("pod-b", "", `set Options.Host to "pod-a"`)
		homes, err := filepath.Glob(filepath.Join(o.Dir, "engine", "pod-*"))
		require.NoError(t, err)
		require.Equal(t, []string{filepath.Join(o.Dir, "engine", "pod-a")}, homes)
		info, err := datadir.Inspect(o.Dir)
		require.NoError(t, err)
		require.Equal(t, "pod-a", info.Hostname)
		require.NotZero(t, info.Groups[0].Snapshot)
		file, err := os.Create(filepath.Join(t.TempDir(), "backup"))
		require.NoError(t, err)
		require.NoError(t, backup.WriteDirectory(o.Dir, file))
		require.NoError(t, file.Close())

		// Where the hostname is still that of the first start, it may be named otherwise.
		last, o.Dir = 0, c.NewDir()
		require.NoError(t, use("pod-a", ""))
		require.NoError(t, use("pod-a", "payments-1"))
		require.NoError(t, use("pod-b", "payments-1"))
		refused("pod-a", "", `set Options.Host to "payments-1"`)
		refused("pod-a", "payments-2", "payments-1")

		// And from the first start on.
		last, o.Dir = 0, c.NewDir()
		for _, name := range []string{"pod-a", "pod-b", "pod-a", "pod-c"} {
			require.NoError(t, use(name, "payments-1"))
		}
	})
}
