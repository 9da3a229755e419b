//go:build unix

package discovery

import (
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/dir"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

const couldBeResumed = "could still be resumed"

// A later process may resume a record that this process could not use.
func TestRulesOfErasingAFormerRecord(t *testing.T) {
	// startUnfit starts a process that cannot take the record over, nor erase it.
	startUnfit := func(a *restartable, boot string) {
		a.boot = boot
		a.staysListed = false
		require.NoError(a.t, a.restart(0).recorder.file.Break())
		a.settle(1, 2)
	}
	runInBubble(t, "accepting_erases/a record that was not taken over", func(t *testing.T, f *fixture) {
		a := newRestartable(f)
		startUnfit(a, "")
		require.ErrorContains(t, a.offer(proposedBy(2, 2), a.report()), couldBeResumed)
		time.Sleep(timing.WitnessesListed)
		a.settle(1, 2)
		require.NoError(t, a.offer(proposedBy(3, 2), a.report()))
	})
	runInBubble(t, "unread_is_erased/a listing that was not taken over", func(t *testing.T, f *fixture) {
		a := newRestartable(f, staysListed)
		startUnfit(a, "")
		time.Sleep(time.Hour)
		a.settle(1, 2)
		require.ErrorContains(t, a.offer(proposedBy(2, 2), a.report()), couldBeResumed)
	})
	runInBubble(t, "a record from before a reboot does not matter", func(t *testing.T, f *fixture) {
		a := newRestartable(f, staysListed)
		startUnfit(a, "next boot")
		require.NoError(t, a.offer(proposedBy(2, 2), a.report()))
	})
	runInBubble(t, "unread_is_erased/an unreadable record may have a listing", func(t *testing.T, f *fixture) {
		a := newRestartable(f, staysListed)
		restore := hideRecord(t, a.kill())
		a.staysListed = false
		a.start()
		time.Sleep(time.Hour)
		a.settle(1, 2)
		require.ErrorContains(t, a.offer(proposedBy(2, 2), a.report()), couldBeResumed)

		restore()
		a.settle(1, 2)
		require.NoError(t, a.offer(proposedBy(3, 2), a.report()))
		a.staysListed = true
		require.False(t, a.restart(0).resumes(1, 3))
	})
}

// The uptime stands still while the machine is suspended, and the lease clock does not.
func TestSuspensionMakesNoAnswerLaterThanTheRecord(t *testing.T) {
	runInBubble(t, "accepting_erases", func(t *testing.T, f *fixture) {
		var suspendedFor atomic.Int64
		start := time.Now()
		a := f.open(1, func(cfg *Config) {
			cfg.Engine.BootID = "boot"
			cfg.Process.LeaseClock = func() time.Duration { return time.Since(start) + time.Duration(suspendedFor.Load()) }
		})
		leader := leaderReport(clusterOf(1, 1, 1, 3), 3)
		a.follow(leader)
		a.invite(1, leader)
		time.Sleep(timing.MaxAnswerAge) // so that host 3 counts as gone
		a.settle(1, 2)
		require.NoError(t, a.writeRecord())
		require.NoError(t, a.recorder.file.Break())

		suspendedFor.Store(int64(time.Hour))
		require.ErrorContains(t, a.offer(proposedBy(2, 2), a.report()), couldBeResumed)
	})
}

// startUnlisted starts a process that has yet to take its address from the list.
func (a *restartable) startUnlisted() {
	a.testInstance = a.f.open(1, func(cfg *Config) {
		cfg.Engine.Address = ""
		cfg.Engine.Dir = a.dir
		cfg.Engine.BootID = a.boot
		cfg.Engine.StaysListed = a.staysListed
		cfg.Engine.NetNamespace = a.namespace
		cfg.Process.LeaseClock = a.witness.LeaseClock
	})
}

// hideRecord makes the record in path unreadable, even for root.
func hideRecord(t *testing.T, path string) (restore func()) {
	name := filepath.Join(path, dir.RecordName)
	require.NoError(t, os.Rename(name, name+".hidden"))
	require.NoError(t, os.Mkdir(name, 0o700))
	return func() {
		require.NoError(t, os.Remove(name))
		require.NoError(t, os.Rename(name+".hidden", name))
	}
}

// hideDir takes a directory away, as if its volume had yet to be mounted.
func hideDir(t *testing.T, path string) (restore func()) {
	require.NoError(t, os.Rename(path, path+".hidden"))
	return func() {
		require.NoError(t, os.RemoveAll(path))
		require.NoError(t, os.Rename(path+".hidden", path))
	}
}

// acceptsWithoutWitness offers a cluster by a list that lacks host 2.
func (a *restartable) acceptsWithoutWitness() bool {
	a.settle(1, 4)
	err := a.offer(proposedBy(2, 4), a.report())
	if err != nil {
		require.ErrorContains(a.t, err, couldBeResumed)
	}
	return err == nil
}

func TestNoResumptionFollowsAnAcceptance(t *testing.T) {
	const revived = "the replaced cluster has resumed"
	runInBubble(t, "an orphan of the second address", func(t *testing.T, f *fixture) {
		a := newRestartable(f, inTemporaryDir)
		a.kill()
		a.startUnlisted()
		a.setAddress(addr(5))
		a.setAddress(addr(1))
		hasAccepted := a.acceptsWithoutWitness()
		require.NoError(t, a.Close())
		require.False(t, a.start().resumes(1, 2) && hasAccepted, revived)
	})
	runInBubble(t, "an unreadable orphan", func(t *testing.T, f *fixture) {
		a := newRestartable(f, inTemporaryDir)
		restore := hideRecord(t, a.kill())
		hasAccepted := a.start().acceptsWithoutWitness()
		require.NoError(t, a.Close())
		restore()
		require.False(t, a.start().resumes(1, 2) && hasAccepted, revived)
	})
	runInBubble(t, "Dir returns, and its record is taken over", func(t *testing.T, f *fixture) {
		a := newRestartable(f)
		restore := hideDir(t, a.kill())
		a.startUnlisted()
		restore()
		a.setAddress(addr(1))
		require.True(t, a.report().Resuming)
		require.NoError(t, a.recorder.file.Break())
		require.False(t, a.acceptsWithoutWitness(), "it has accepted with a fresh record that it could not erase")
	})
	runInBubble(t, "Dir returns after the process has looked for a record", func(t *testing.T, f *fixture) {
		a := newRestartable(f, staysListed)
		restore := hideDir(t, a.kill())
		a.start()
		restore()
		hasAccepted := a.acceptsWithoutWitness()
		require.False(t, a.restart(0).resumes(1, 3) && hasAccepted, revived)
	})
}

// A slow disk may hold an acceptance back, while the list gets newer answers.
func TestErasingGoesByTheAnswerOfTheAcceptance(t *testing.T) {
	runInBubble(t, "accepting_erases", func(t *testing.T, f *fixture) {
		a := newRestartable(f)
		require.NoError(t, a.recorder.file.Break())
		askedAt := a.Uptime()
		time.Sleep(timing.WitnessesListed)
		a.settle(1, 2)
		require.ErrorContains(t, a.eraseRecord(askedAt), couldBeResumed)
		require.NoError(t, a.eraseRecord(a.Uptime()))
	})
}

func TestRecordThatNobodyCanResumeBlocksNoFounding(t *testing.T) {
	runInBubble(t, "Dir is emptied to repair it", func(t *testing.T, f *fixture) {
		a := newRestartable(f)
		hideRecord(t, a.kill())
		a.start().acceptsWithoutWitness()
		require.NoError(t, os.RemoveAll(a.dir))
		require.NoError(t, os.Mkdir(a.dir, 0o700))
		time.Sleep(time.Hour)
		a.record().settle(1, 2)
		require.NoError(t, a.offer(proposedBy(3, 2), a.report()))
	})
}
