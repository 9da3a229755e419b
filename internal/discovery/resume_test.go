//go:build unix

package discovery

import (
	"encoding/hex"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/dir"
	"github.com/quorumlock/quorumlock/internal/discovery/exchange"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/status"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A restartable is an instance on host 1 whose replica has run. Host 2 has followed its cluster for ten minutes.
type restartable struct {
	*testInstance
	f         *fixture
	dir, boot string
	leader    *report.Report
	replica   *fakeReplica
	witness   *testInstance
	log       testenv.Lines

	staysListed bool
	namespace   uint64
}

func staysListed(a *restartable) {
	a.staysListed = true
	a.namespace = 1
}

func inTemporaryDir(a *restartable) {
	a.f.t.Setenv("TMPDIR", a.dir)
	a.dir = ""
}

// withBackup sets Options.Restore.
func withBackup(t *testing.T) func(*Config) {
	text, err := os.ReadFile("../state/wire/testdata/backup.v1.hex")
	require.NoError(t, err)
	backup, err := hex.DecodeString(strings.Join(strings.Fields(string(text)), ""))
	require.NoError(t, err)
	return func(cfg *Config) { cfg.Engine.Restore = testenv.InFile(t, backup) }
}

func newRestartable(f *fixture, options ...func(*restartable)) *restartable {
	a := &restartable{f: f, dir: f.t.TempDir(), boot: "boot", leader: leaderReport(clusterOf(1, 1, 1, 3), 3), witness: f.open(2)}
	for _, option := range options {
		option(a)
	}
	a.witness.follow(a.leader)
	time.Sleep(10 * time.Minute)
	a.start().follow(a.leader)
	a.replica = a.invite(1, a.leader)
	time.Sleep(timing.MaxAnswerAge) // so that host 3 counts as gone
	a.witness.answer(1, 2)
	a.settle(1, 2)
	return a.record()
}

func (a *restartable) start() *restartable {
	a.testInstance = a.f.open(1, func(cfg *Config) {
		cfg.Engine.Dir, cfg.Engine.BootID, cfg.Process.LeaseClock = a.dir, a.boot, a.witness.LeaseClock
		cfg.Engine.StaysListed = a.staysListed
		cfg.Engine.NetNamespace = a.namespace
		cfg.Process.Log = slog.New(slog.NewTextHandler(&a.log, nil))
	})
	return a
}

func (a *restartable) record() *restartable {
	require.NoError(a.t, a.writeRecord())
	return a
}

// kill ends the process, and returns the directory that it leaves.
func (a *restartable) kill() string {
	a.Instance.dir.KeepAtClose()
	require.NoError(a.t, a.Close())
	return a.Instance.dir.Path()
}

func (a *restartable) restart(gap time.Duration) *restartable {
	a.kill()
	time.Sleep(gap)
	return a.start()
}

// resumes reports whether the instance reopens its replica after it has asked the hosts of a list.
func (a *restartable) resumes(hosts ...int) bool {
	a.settle(hosts...)
	a.ask(hosts[1:]...)
	a.mu.Lock()
	a.maybeResumeLocked()
	a.mu.Unlock()
	synctest.Wait()
	return len(a.opened) == 1 && len((<-a.opened).inherited) > 0
}

func TestRulesOfTheRecord(t *testing.T) {
	runInBubble(t, "accepting_erases", func(t *testing.T, f *fixture) {
		a := newRestartable(f)
		require.NoError(t, a.offer(proposedBy(2, 2), a.report()))
		require.False(t, a.restart(0).resumes(1, 2))
	})
	runInBubble(t, "accepting_erases/while resuming", func(t *testing.T, f *fixture) {
		a := newRestartable(f).restart(time.Second) // a running replica would write the record as it stops
		a.settle(1, 2)
		require.NoError(t, a.offer(proposedBy(2, 2), a.report()))
		require.False(t, a.restart(0).resumes(1, 2))
	})
	runInBubble(t, "accepting_erases/or waits", func(t *testing.T, f *fixture) {
		a := newRestartable(f)
		require.NoError(t, a.recorder.file.Break())
		require.ErrorContains(t, a.offer(proposedBy(2, 2), a.report()), "could still be resumed")
		time.Sleep(time.Minute)
		a.settle(1, 2)
		require.NoError(t, a.offer(proposedBy(3, 2), a.report()))
	})
	runInBubble(t, "accepting_gives_up", func(t *testing.T, f *fixture) {
		a := newRestartable(f).restart(time.Second)
		a.settle(1, 2)
		require.NoError(t, a.offer(proposedBy(2, 2), a.report()))
		require.False(t, a.resumes(1, 2))
	})
	runInBubble(t, "cluster_has_run", func(t *testing.T, f *fixture) {
		a := newRestartable(f).restart(time.Minute)
		a.settle(1)
		a.requireFounds()
		require.False(t, a.record().restart(0).resumes(1))
	})
	runInBubble(t, "time_is_of_replica", func(t *testing.T, f *fixture) {
		a := newRestartable(f).restart(time.Minute).record().restart(0)
		require.False(t, a.resumes(1))
		require.True(t, a.resumes(1, 2))
	})
	runInBubble(t, "copy_is_refused", func(t *testing.T, f *fixture) {
		a, copied := newRestartable(f), t.TempDir()
		require.NoError(t, os.CopyFS(copied, os.DirFS(a.dir)))
		r, _ := dir.ReadRecord(a.dir, a.owner(addr(1)))
		require.NotNil(t, r)
		r, refusal := dir.ReadRecord(copied, a.owner(addr(1)))
		require.Nil(t, r)
		require.Contains(t, refusal, "is a copy")
	})
	runInBubble(t, "boot_is_same", func(t *testing.T, f *fixture) {
		a := newRestartable(f)
		a.boot = "another"
		require.False(t, a.restart(0).resumes(1, 2))
	})
	runInBubble(t, "a failed replica is not resumed", func(t *testing.T, f *fixture) {
		a := newRestartable(f)
		close(a.replica.failed)
		synctest.Wait()
		require.False(t, a.restart(0).resumes(1, 2))
	})
	runInBubble(t, "a crash between the stamp and the record loses nothing", func(t *testing.T, f *fixture) {
		a := newRestartable(f)
		for range 2 {
			next := a.recorder.file.NextStamp(a.dir)
			require.NoError(t, os.WriteFile(next, nil, 0o600))
			require.True(t, a.restart(0).report().Resuming)
		}
	})
	runInBubble(t, "the age outlasts a crash, but not Shutdown", func(t *testing.T, f *fixture) {
		a := newRestartable(f).restart(0)
		require.Greater(t, a.report().Age, timing.MaxAnswerAge)
		require.NoError(t, a.Shutdown(t.Context()))
		require.Less(t, a.start().report().Age, time.Second)
	})
}

func TestRulesOfPromises(t *testing.T) {
	runInBubble(t, "promise_refuses", func(t *testing.T, f *fixture) {
		a := newRestartable(f).restart(time.Minute)
		a.witness.settle(1, 2)
		judged := a.witness.report()
		require.True(t, a.resumes(1, 2))
		require.ErrorContains(t, a.witness.offer(proposedBy(2, 4), judged), "has changed")
	})
	runInBubble(t, "promise_binds", func(t *testing.T, f *fixture) {
		a := newRestartable(f).restart(time.Minute)
		require.True(t, a.resumes(1, 2))
		a.witness.settle(2)
		a.witness.requireWaits("may have restarted")
		time.Sleep(timing.MaxAnswerAge)
		a.witness.answer(2)
		a.witness.requireFounds()
	})
	runInBubble(t, "promise_outlasts", func(t *testing.T, f *fixture) {
		a := newRestartable(f).restart(time.Minute)
		require.True(t, a.resumes(1, 2))
		a.witness.settle(1, 2)
		require.NoError(t, a.witness.offer(proposedBy(2, 2), a.witness.report()))
		a.witness.settle(2)
		a.witness.requireWaits("may have restarted")
	})
	runInBubble(t, "promise_is_to_process", func(t *testing.T, f *fixture) {
		a := newRestartable(f).restart(time.Minute)
		a.ask(2)
		late := a.witness.withReport(exchange.Message{}, addr(1))
		require.NotNil(t, late.Promise)
		a.restart(0).answer(1, 2)
		a.observe(&late)
		require.True(t, a.report().Resuming)
	})
	runInBubble(t, "promise_is_to_listed", func(t *testing.T, f *fixture) {
		a := newRestartable(f).restart(time.Minute)
		a.answer(1, 2) // a cache still names the former process
		a.witness.hear(a.report())
		a.answer(2)
		a.witness.hear(a.report())
		time.Sleep(timing.MaxAnswerAge) // a promise at either report has expired
		require.True(t, a.resumes(1, 2))
		a.witness.settle(2)
		a.witness.requireWaits("may have restarted")
	})
	runInBubble(t, "promise_is_to_process/and binds anew", func(t *testing.T, f *fixture) {
		a := newRestartable(f).restart(time.Minute)
		a.ask(2)
		require.True(t, a.restart(time.Minute).resumes(1, 2)) // the first promise has expired
		a.witness.settle(2)
		a.witness.requireWaits("may have restarted")
	})
}

func TestRulesOfAWitness(t *testing.T) {
	runInBubble(t, "witness_is_older", func(t *testing.T, f *fixture) {
		a := newRestartable(f).restart(time.Minute)
		f.open(4).follow(a.leader)
		require.False(t, a.resumes(1, 4))
		require.True(t, a.resumes(1, 2, 4, 5))
	})
	runInBubble(t, "it follows the same cluster", func(t *testing.T, f *fixture) {
		f.open(4).answer(1, 4)
		require.False(t, newRestartable(f).restart(time.Minute).resumes(1, 4))
	})
	runInBubble(t, "witness_is_unbroken", func(t *testing.T, f *fixture) {
		a := newRestartable(f).restart(time.Minute)
		a.witness.settle(2)
		a.witness.requireFounds()
		a.witness.follow(a.leader) // a late report
		require.False(t, a.resumes(1, 2))
	})
	for name, miss := range map[string]func(w *testInstance){
		"it was unlisted":        func(w *testInstance) { w.answer(4); w.answer(1, 2) },
		"it was paused":          func(w *testInstance) { w.checkPause() },
		"it has just been woken": func(w *testInstance) { w.serveUntil(0) },
	} {
		runInBubble(t, name, func(t *testing.T, f *fixture) {
			a := newRestartable(f).restart(time.Minute)
			miss(a.witness)
			require.False(t, a.resumes(1, 2))
		})
	}
	runInBubble(t, "it is unlisted", func(t *testing.T, f *fixture) {
		a := newRestartable(f).restart(time.Minute)
		a.answer(1)
		a.ask(2)
		require.True(t, a.report().Resuming)
	})
	runInBubble(t, "quorum_is_no_proof", func(t *testing.T, f *fixture) {
		a := newRestartable(f).restart(time.Minute)
		a.answer(1, 3)
		for _, isResuming := range []bool{true, false} { // it then joins anew
			a.observe(&exchange.Message{Report: a.leader, ListsYou: true, Promise: &report.Promise{Instance: a.state.ID, Following: time.Second}})
			time.Sleep(a.times.Settle)
			require.Equal(t, isResuming, a.report().Resuming)
			require.Empty(t, a.opened)
		}
	})
}

func TestRulesOfAShortGap(t *testing.T) {
	runInBubble(t, "record_is_young", func(t *testing.T, f *fixture) {
		a := newRestartable(f)
		require.True(t, a.restart(4*time.Second).resumes(1)) // which takes another three
		require.False(t, a.record().restart(5*time.Second).resumes(1))
	})
	runInBubble(t, "all_promise", func(t *testing.T, f *fixture) {
		a := newRestartable(f).restart(0)
		require.False(t, a.resumes(1, 4))
		f.open(4).answer(1, 4)
		require.True(t, a.resumes(1, 4))
	})
	runInBubble(t, "all_promise/a report is no promise", func(t *testing.T, f *fixture) {
		a := newRestartable(f).restart(0)
		b := f.open(4)
		b.answer(1, 4)
		a.settle(1, 4)
		a.hear(b.report())
		require.True(t, a.report().Resuming)
		require.True(t, a.resumes(1, 4))
	})
	runInBubble(t, "no_other_cluster", func(t *testing.T, f *fixture) {
		a, b := newRestartable(f), f.open(4)
		b.settle(4)
		b.requireFounds()
		b.answer(1, 4)
		require.False(t, a.record().restart(0).resumes(1, 4))
	})
	runInBubble(t, "nobody has a backup to restore", func(t *testing.T, f *fixture) {
		a, b := newRestartable(f).restart(0), f.open(4, withBackup(t))
		b.answer(1, 4)
		require.False(t, a.resumes(1, 4))
	})
	runInBubble(t, "lists_agree", func(t *testing.T, f *fixture) {
		a := newRestartable(f).restart(0)
		f.open(4).answer(1, 4, 5)
		require.False(t, a.resumes(1, 4))
	})
	runInBubble(t, "members_are_gone", func(t *testing.T, f *fixture) {
		a, b := newRestartable(f).restart(0), f.open(4)
		b.follow(a.leader)
		b.answer(1, 4)
		require.False(t, a.resumes(1, 4))
	})
}

// Host 3 is listed and silent, so neither of the other proofs applies.
func TestRulesOfStaysListed(t *testing.T) {
	runInBubble(t, "it needs no witness", func(t *testing.T, f *fixture) {
		a := newRestartable(f, staysListed)
		require.True(t, a.restart(time.Hour).record().restart(time.Hour).resumes(1, 3))
	})
	runInBubble(t, "listed_in_caches", func(t *testing.T, f *fixture) {
		for _, listedFor := range []time.Duration{timing.MaxAnswerAge - time.Second, timing.MaxAnswerAge} {
			a := newRestartable(f, staysListed)
			a.answer(2)
			a.answer(1, 2)
			time.Sleep(listedFor)
			require.Equal(t, listedFor == timing.MaxAnswerAge, a.record().restart(time.Minute).resumes(1, 3))
			a.kill()
			require.NoError(t, a.witness.Close())
		}
	})
	runInBubble(t, "sandbox_is_same", func(t *testing.T, f *fixture) {
		a := newRestartable(f, staysListed)
		a.namespace++
		require.False(t, a.restart(time.Minute).resumes(1, 3))
		require.True(t, a.resumes(1, 2), "a witness still serves")
	})
	runInBubble(t, "sandbox_is_same/and known", func(t *testing.T, f *fixture) {
		a := newRestartable(f, func(a *restartable) { a.staysListed = true })
		require.False(t, a.restart(time.Minute).resumes(1, 3))
		require.True(t, a.log.Has("StaysListed has no effect"))
	})
	runInBubble(t, "sandbox_is_of_replica", func(t *testing.T, f *fixture) {
		a := newRestartable(f, staysListed)
		a.namespace++
		require.False(t, a.restart(time.Minute).record().restart(0).resumes(1, 3))
	})
	for lacking, name := range []string{"first", "second", "third"} {
		runInBubble(t, "all_declare/the "+name+" process", func(t *testing.T, f *fixture) {
			a := newRestartable(f, staysListed, func(a *restartable) { a.staysListed = lacking != 0 })
			for process := 1; process <= 2; process++ {
				a.staysListed = process != lacking
				a.record().restart(time.Minute)
			}
			require.False(t, a.resumes(1, 3))
		})
	}
}

func TestRulesOfErasingWithStaysListed(t *testing.T) {
	runInBubble(t, "unread_is_erased/at another address", func(t *testing.T, f *fixture) {
		a := newRestartable(f, staysListed, inTemporaryDir)
		a.kill()
		other := f.open(5, func(cfg *Config) {
			cfg.Engine.Dir = ""
			cfg.Engine.StaysListed = true
			cfg.Engine.NetNamespace = a.namespace
		})
		other.settle(5)
		other.requireFounds()
		require.False(t, a.start().resumes(1, 3))
	})
	runInBubble(t, "unread_is_erased/without a boot ID", func(t *testing.T, f *fixture) {
		a := newRestartable(f, staysListed)
		boot := a.boot
		a.boot = "" // so the process writes no record over the former record
		a.restart(0).settle(1, 2)
		require.NoError(t, a.offer(proposedBy(2, 2), a.report()))
		a.boot = boot
		require.False(t, a.restart(0).resumes(1, 3))
	})
	for name, place := range map[string]func(*restartable){"Dir": func(*restartable) {}, "temporary": inTemporaryDir} {
		runInBubble(t, "unread_is_erased/"+name, func(t *testing.T, f *fixture) {
			a := newRestartable(f, staysListed, place)
			path := filepath.Join(a.kill(), dir.RecordName)
			require.NoError(t, os.Rename(path, path+".hidden"))
			require.NoError(t, os.Mkdir(path, 0o700)) // even root cannot read that
			a.start().settle(1, 2)
			require.True(t, a.log.Has(status.NotResuming, "is a directory"))
			require.ErrorContains(t, a.offer(proposedBy(2, 2), a.report()), "could still be resumed")

			require.NoError(t, os.Remove(path))
			require.NoError(t, os.Rename(path+".hidden", path))
			a.settle(1, 2)
			require.NoError(t, a.offer(proposedBy(3, 2), a.report()))
			require.False(t, a.restart(0).resumes(1, 3))
		})
	}
	runInBubble(t, "accepting_erases/if only the former process had the option", func(t *testing.T, f *fixture) {
		a := newRestartable(f, staysListed)
		a.staysListed = false
		require.NoError(t, a.restart(time.Hour).recorder.file.Break())
		a.settle(1, 2)
		require.ErrorContains(t, a.offer(proposedBy(2, 2), a.report()), "could still be resumed")
	})
	runInBubble(t, "accepting_erases/however late", func(t *testing.T, f *fixture) {
		a := newRestartable(f, staysListed)
		require.NoError(t, a.recorder.file.Break())
		time.Sleep(time.Hour)
		a.settle(1, 2)
		require.ErrorContains(t, a.offer(proposedBy(2, 2), a.report()), "could still be resumed")
	})
}
