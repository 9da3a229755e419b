//go:build unix

package discovery

import (
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/dir"
	"github.com/quorumlock/quorumlock/internal/engine/datadir"
	"github.com/quorumlock/quorumlock/internal/engine/raftlog"
)

// resumeWithError restarts the instance. Its replica rewrites the manifest and then fails with err, until repair is called.
func (a *restartable) resumeWithError(err error) (repair func()) {
	var isRepaired atomic.Bool
	in := a.restart(0).testInstance
	in.cfg.OpenReplica = func(cfg ReplicaConfig) (Replica, error) {
		if isRepaired.Load() {
			return in.openReplica(cfg)
		}
		manifest, _ := datadir.Paths(cfg.Engine.Dir)
		require.NoError(a.t, os.WriteFile(manifest+".new", nil, 0o600))
		require.NoError(a.t, os.Rename(manifest+".new", manifest))
		return nil, err
	}
	require.False(a.t, a.resumes(1, 2))
	require.True(a.t, a.log.Has("resuming the replica"))
	return func() { isRepaired.Store(true) }
}

// reopensSoon reports whether the instance opens the files of its former replica by itself.
func (a *restartable) reopensSoon() bool {
	time.Sleep(time.Second)
	synctest.Wait()
	return len(a.opened) == 1 && len((<-a.opened).inherited) > 0
}

func TestResumedReplicaWaitsForSpace(t *testing.T) {
	for _, tt := range []struct {
		err     error
		lasts   time.Duration
		reopens bool
	}{
		{err: syscall.ENOSPC, lasts: 3 * time.Second, reopens: true},
		{err: syscall.EDQUOT, lasts: 3 * time.Second, reopens: true},
		{err: syscall.ENOSPC, lasts: 5 * time.Second},
		{err: syscall.EIO},
		{err: fmt.Errorf("%w: %w", raftlog.ErrWriteback, syscall.ENOSPC)},
	} {
		runInBubble(t, fmt.Sprint(tt.err, " for ", tt.lasts), func(t *testing.T, f *fixture) {
			a := newRestartable(f)
			repair := a.resumeWithError(tt.err)
			time.Sleep(tt.lasts)
			repair()
			require.Equal(t, tt.reopens, a.reopensSoon())
			require.Equal(t, tt.reopens, a.record().restart(0).report().Resuming, "the next process")
		})
	}
	runInBubble(t, "and so does the next process", func(t *testing.T, f *fixture) {
		a := newRestartable(f)
		a.resumeWithError(syscall.ENOSPC)
		time.Sleep(time.Second)
		require.True(t, a.restart(0).resumes(1, 2))
	})
	runInBubble(t, "but not beyond a bootstrap", func(t *testing.T, f *fixture) {
		a := newRestartable(f)
		repair := a.resumeWithError(syscall.ENOSPC)
		time.Sleep(a.times.Settle + a.times.Round/2) // between two attempts, each of which refuses a pending proposal
		a.answer(1, 2)
		require.NoError(t, a.offer(proposedBy(2, 2), a.report()))
		repair()
		require.False(t, a.reopensSoon())
		require.Nil(t, a.report().Replica)
		require.False(t, a.restart(0).resumes(1, 2))
	})
	runInBubble(t, "and not for a copy", func(t *testing.T, f *fixture) {
		a := newRestartable(f)
		repair := a.resumeWithError(syscall.ENOSPC)
		path, copied := filepath.Join(a.dir, dir.ReplicaDirName), filepath.Join(t.TempDir(), "copy")
		require.NoError(t, os.CopyFS(copied, os.DirFS(path)))
		require.NoError(t, os.RemoveAll(path))
		require.NoError(t, os.Rename(copied, path))
		repair()
		require.False(t, a.reopensSoon())
	})
}

// The cluster may be given up while an attempt is failing.
func TestAttemptThatOutlastsItsClusterIsNotRepeated(t *testing.T) {
	runInBubble(t, "after an acceptance", func(t *testing.T, f *fixture) {
		a := newRestartable(f).restart(0)
		var attempts atomic.Int32
		a.cfg.OpenReplica = func(cfg ReplicaConfig) (Replica, error) {
			attempts.Add(1)
			<-cfg.Links.Done()
			return nil, syscall.ENOSPC
		}
		a.resumes(1, 2)
		a.settle(1, 2)
		require.NoError(t, a.offer(proposedBy(2, 2), a.report()))
		time.Sleep(time.Second)
		require.EqualValues(t, 1, attempts.Load())
	})
}
