//go:build unix

package discovery

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/dir"
	"github.com/quorumlock/quorumlock/internal/discovery/status"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
	"github.com/quorumlock/quorumlock/internal/engine/datadir"
)

// endWhileOpening ends a process after its replica has rewritten the manifest, and before the replica runs.
func (a *restartable) endWhileOpening() {
	a.restart(0)
	a.cfg.OpenReplica = func(cfg ReplicaConfig) (Replica, error) {
		manifest, _ := datadir.Paths(cfg.Engine.Dir)
		require.NoError(a.t, os.WriteFile(manifest+".new", nil, 0o600))
		require.NoError(a.t, os.Rename(manifest+".new", manifest))
		<-cfg.Links.Done()
		return nil, os.ErrClosed
	}
	a.resumes(1, 2)
	require.NotNil(a.t, a.report().Replica)
	a.kill()
}

func TestEarlyExitKeepsTheReplica(t *testing.T) {
	runInBubble(t, "while the replica opens", func(t *testing.T, f *fixture) {
		a := newRestartable(f)
		a.endWhileOpening()
		require.True(t, a.start().resumes(1, 2))
	})
	runInBubble(t, "but not a copy of it", func(t *testing.T, f *fixture) {
		a, copied := newRestartable(f), filepath.Join(t.TempDir(), "copy")
		path := filepath.Join(a.dir, dir.ReplicaDirName)
		require.NoError(t, os.CopyFS(copied, os.DirFS(path)))
		a.endWhileOpening()
		require.NoError(t, os.RemoveAll(path))
		require.NoError(t, os.Rename(copied, path))
		require.False(t, a.start().resumes(1, 2))
	})
	runInBubble(t, "with a deferred Close", func(t *testing.T, f *fixture) {
		a := newRestartable(f, inTemporaryDir).restart(0)
		for range 2 { // before and after the resumption
			require.NoError(t, a.Close())
			require.True(t, a.start().resumes(1, 2))
		}
		time.Sleep(time.Minute)
		require.NoError(t, a.record().Close())
		require.NoDirExists(t, a.Instance.dir.Path())
	})
	runInBubble(t, "however long ago", func(t *testing.T, f *fixture) {
		a := newRestartable(f, inTemporaryDir)
		left := a.kill()
		for _, path := range []string{left, filepath.Join(left, dir.RecordName)} { // files do not get the simulated time
			require.NoError(t, os.Chtimes(path, time.Time{}, time.Now()))
		}
		time.Sleep(timing.OrphanLifetime + time.Minute)
		require.True(t, a.start().resumes(1, 2))
	})
	runInBubble(t, "however often", func(t *testing.T, f *fixture) {
		a := newRestartable(f)
		for range 3 * (maxResumeAttempts + 1) {
			a.restart(0).resumes(1, 2)
			time.Sleep(5 * time.Second)
			synctest.Wait()
			a.record()
		}
		require.True(t, a.restart(0).resumes(1, 2))
	})
	runInBubble(t, "unless the replica crashes its process", func(t *testing.T, f *fixture) {
		a := newRestartable(f)
		for range maxResumeAttempts + 1 {
			if !a.restart(0).resumes(1, 2) {
				time.Sleep(2 * timing.RecordInterval)
				a.requireReplica()
			}
		}
		require.False(t, a.restart(0).report().Resuming)
		require.True(t, a.log.Has("level=WARN", status.NotResuming, "may crash the process"))
	})
}

func TestRefusalToResumeIsLogged(t *testing.T) {
	for reason, change := range map[string]func(a *restartable, left string){
		"the boot ID has changed": func(a *restartable, _ string) { a.boot = "another" },
		"needs the boot ID":       func(a *restartable, _ string) { a.boot = "" },
		"has left no record": func(a *restartable, left string) {
			require.NoError(a.t, os.Remove(filepath.Join(left, dir.RecordName)))
		},
		"files have changed": func(a *restartable, left string) {
			_, engine := datadir.Paths(filepath.Join(left, dir.ReplicaDirName))
			require.NoError(a.t, os.RemoveAll(engine))
		},
		"StaysListed is not set": func(*restartable, string) {},
	} {
		for name, place := range map[string]func(*restartable){"Dir": func(*restartable) {}, "temporary": inTemporaryDir} {
			runInBubble(t, reason+"/"+name, func(t *testing.T, f *fixture) {
				a := newRestartable(f, place)
				change(a, a.kill())
				time.Sleep(time.Minute)
				a.start().settle(1)
				a.requireFounds()
				require.Equal(t, 1, a.log.Count("resuming", reason), a.log.String())
			})
		}
	}
}

func TestCrashesAreCounted(t *testing.T) {
	runInBubble(t, "until a process has run for a minute", func(t *testing.T, f *fixture) {
		a := newRestartable(f)
		require.Zero(t, a.report().Crashes)
		require.Equal(t, 2, a.restart(0).record().restart(time.Hour).report().Crashes)
		time.Sleep(timing.ProvenAge)
		require.Zero(t, a.report().Crashes)
		require.Equal(t, 1, a.record().restart(0).report().Crashes)
		require.NoError(t, a.Shutdown(t.Context()))
		require.Zero(t, a.start().report().Crashes)
	})
	for lifetime, recovery := range map[time.Duration]time.Duration{70 * time.Second: 140 * time.Second, 8 * time.Minute: timing.CrashMemory} {
		runInBubble(t, fmt.Sprint("a crash loop lasts longer after a process that ran for ", lifetime), func(t *testing.T, f *fixture) {
			a := newRestartable(f)
			for range 2 {
				time.Sleep(lifetime)
				a.record().restart(0)
			}
			time.Sleep(recovery - time.Second)
			require.True(t, a.report().InCrashLoop)
			require.Zero(t, a.report().Crashes, "an instance that has just crashed must rank lower")
			time.Sleep(2 * time.Second)
			require.False(t, a.report().InCrashLoop)
		})
	}
}
