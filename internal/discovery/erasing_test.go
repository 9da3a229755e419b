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
		path := filepath.Join(a.kill(), dir.RecordName)
		require.NoError(t, os.Rename(path, path+".hidden"))
		require.NoError(t, os.Mkdir(path, 0o700)) // even root cannot read that
		a.staysListed = false
		a.start()
		time.Sleep(time.Hour)
		a.settle(1, 2)
		require.ErrorContains(t, a.offer(proposedBy(2, 2), a.report()), couldBeResumed)

		require.NoError(t, os.Remove(path))
		require.NoError(t, os.Rename(path+".hidden", path))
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
