//go:build unix

package discovery

import (
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/record"
)

func TestStaysListedIsRefusedWhereItLooksFalse(t *testing.T) {
	for name, restart := range map[string]func(a *restartable){
		"the former process was unlisted": func(a *restartable) {
			a.answer(2)
			a.record().restart(time.Minute)
		},
		"this process was unlisted": func(a *restartable) { a.restart(time.Minute).answer(2) },
		"a process in between was unlisted": func(a *restartable) {
			a.restart(time.Minute).answer(2)
			a.record().restart(0)
		},
		"an instance follows another cluster": func(a *restartable) {
			other := a.f.open(4)
			other.settle(4)
			other.requireFounds()
			a.restart(time.Minute)
		},
		"an instance resumes another cluster": func(a *restartable) {
			a.f.open(4).state.BeginResuming(&record.Replica{Cluster: clusterOf(2, 1, 4)})
			a.restart(time.Minute)
		},
		"the former process has called Shutdown": func(a *restartable) {
			require.NoError(a.t, a.Shutdown(a.t.Context()))
			require.True(a.t, a.restart(time.Minute).report().Resuming)
		},
		"another instance has a backup": func(a *restartable) {
			a.f.open(4).state.HasBackup = true
			a.restart(time.Minute)
		},
		"a backup is to be restored": func(a *restartable) { a.restart(time.Minute).state.HasBackup = true },
	} {
		runInBubble(t, name, func(t *testing.T, f *fixture) {
			a := newRestartable(f, staysListed)
			restart(a)
			require.False(t, a.resumes(1, 3, 4))
		})
	}
}

func TestStaysListedGivesTheOthersTimeToAnswer(t *testing.T) {
	runInBubble(t, "a dead machine", func(t *testing.T, f *fixture) {
		a := newRestartable(f, staysListed).restart(time.Minute)
		a.settle(1, 3)
		for _, waits := range []bool{true, false} {
			a.mu.Lock()
			a.maybeResumeLocked()
			a.mu.Unlock()
			require.Equal(t, waits, a.report().Resuming)
			time.Sleep(a.times.Response)
			synctest.Wait()
		}
		require.Len(t, a.opened, 1)
	})
}

// The directory goes before the list has given the process its address, so the process has not read the record yet.
func TestLossOfAnUnreadDirectoryBlocksNoFounding(t *testing.T) {
	startWithoutAddress := func(a *restartable) {
		a.kill()
		a.testInstance = a.f.open(1, func(cfg *Config) {
			cfg.Engine.Address = ""
			cfg.Engine.Dir = a.dir
			cfg.Engine.BootID = a.boot
			cfg.Engine.StaysListed = true
			cfg.Engine.NetNamespace = a.namespace
		})
	}
	requireAccepts := func(a *restartable) {
		a.setAddress(addr(1))
		a.settle(1, 2)
		require.NoError(a.t, a.offer(proposedBy(2, 2), a.report()))
	}
	runInBubble(t, "it is removed", func(t *testing.T, f *fixture) {
		a := newRestartable(f, staysListed)
		startWithoutAddress(a)
		require.NoError(t, os.RemoveAll(a.dir))
		requireAccepts(a)
	})
	runInBubble(t, "it is moved, and returns", func(t *testing.T, f *fixture) {
		a := newRestartable(f, staysListed)
		startWithoutAddress(a)
		require.NoError(t, os.Rename(a.dir, a.dir+".moved"))
		requireAccepts(a)
		require.NoError(t, os.Rename(a.dir+".moved", a.dir))
		require.False(t, a.restart(0).resumes(1, 3), "its cluster was replaced")
	})
}
