//go:build unix

package discovery

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/dir"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

// The voters at hosts 3 and 4 have just started. After its restart, the instance gets a cached list without them.
func TestRestartKeepsTheKnownMembers(t *testing.T) {
	const gap, obstacle = 10 * time.Second, "are not listed, but may be newer than a cached answer"
	for name, restart := range map[string]func(*restartable){
		"as a voter":        func(a *restartable) { a.invite(1, a.leader); a.record().restart(gap) },
		"without a replica": func(a *restartable) { a.record().restart(gap) },
		"twice":             func(a *restartable) { a.record().restart(gap / 2).record().restart(gap / 2) },
		"after a reboot":    func(a *restartable) { a.boot = "another"; a.record().restart(gap) },
		"at a wrong address first": func(a *restartable) {
			require.NoError(a.t, a.record().Close())
			time.Sleep(gap)
			a.testInstance = a.f.open(1, func(cfg *Config) {
				cfg.Engine.Address = "127.0.0.1:7000"
				cfg.Engine.Dir = a.dir
				cfg.Engine.BootID = a.boot
				cfg.Process.LeaseClock = a.witness.LeaseClock
			})
			a.record().setAddress(addr(1))
		},
		"from a record of 21f55865": func(a *restartable) {
			a.invite(1, a.leader)
			r, err := dir.ParseRecord(a.record().dir)
			require.NoError(a.t, err)
			r.Known = nil
			require.NoError(a.t, a.recorder.file.Write(a.dir, *r))
			a.restart(gap)
		},
		"from a record of afb84e41, with the ages of the processes": func(a *restartable) {
			r, err := dir.ParseRecord(a.record().dir)
			require.NoError(a.t, err)
			r.Known.FromListing = false
			for i := range r.Known.Members {
				r.Known.Members[i].Age = time.Hour
			}
			require.NoError(a.t, a.recorder.file.Write(a.dir, *r))
			a.restart(gap)
		},
		"after a promise to an old member": func(a *restartable) {
			time.Sleep(time.Hour)
			a.hear(&report.Report{Instance: "restarted", Address: addr(3), Groups: 1, Resuming: true})
			a.record().restart(gap)
		},
	} {
		runInBubble(t, name, func(t *testing.T, f *fixture) {
			a := &restartable{f: f, dir: t.TempDir(), boot: "boot", leader: leaderReport(clusterOf(1, 1, 1, 3, 4), 3), witness: f.open(2)}
			a.staysListed = true // otherwise any restart of this instance begins the wait again
			a.start().follow(a.leader)
			restart(a)
			a.settle(1)
			a.requireWaits(obstacle)
			require.ErrorContains(t, a.offer(proposedBy(2, 2), a.report()), obstacle)

			time.Sleep(timing.MaxAnswerAge - gap - a.Uptime() - time.Second)
			a.answer(1)
			a.requireWaits(obstacle)
			time.Sleep(time.Second + time.Millisecond)
			a.answer(1)
			a.requireFounds()
		})
	}
}

// The voters at hosts 3 and 4 have run for an hour, and have just crashed. While this instance is down too, they may resume
// without it. It then gets a cached list from the time of their restart.
func TestRestartAllowsForMembersThatHaveResumed(t *testing.T) {
	for _, gap := range []time.Duration{time.Second, 10 * time.Second} {
		runInBubble(t, fmt.Sprint("after ", gap), func(t *testing.T, f *fixture) {
			a := &restartable{f: f, dir: t.TempDir(), boot: "boot", leader: leaderReport(clusterOf(1, 1, 1, 3, 4), 3), witness: f.open(2)}
			a.start().follow(a.leader)
			a.invite(1, a.leader)
			time.Sleep(time.Hour)
			a.answer(1, 3, 4)
			a.settle(1)
			expiry := time.Now().Add(min(gap, a.times.ShortGap) + timing.MaxAnswerAge)
			require.Equal(t, gap == time.Second, a.record().restart(gap).resumes(1))
			a.settle(1)
			a.requireWaits("may have restarted")

			a.record().restart(5 * time.Second) // a crash loop does not prolong the wait
			a.settle(1)
			time.Sleep(time.Until(expiry) - time.Millisecond)
			a.answer(1)
			a.requireWaits("may have restarted")
			time.Sleep(2 * time.Millisecond)
			a.answer(1)
			a.requireFounds()
		})
	}
}

// A cached list lacks a new member. Without Join, that member may have bootstrapped a cluster during the restart.
func TestResumptionBesideAnUnlistedMember(t *testing.T) {
	for _, tt := range []struct{ join, memberHasJoin bool }{{false, false}, {true, false}, {true, true}} {
		runInBubble(t, fmt.Sprintf("%+v", tt), func(t *testing.T, f *fixture) {
			a := &restartable{f: f, dir: t.TempDir(), boot: "boot", leader: leaderReport(clusterOf(1, 1, 1, 3), 3), witness: f.open(2)}
			a.leader.CannotFound = tt.memberHasJoin
			a.leader.Sightings = map[uint64]report.Sighting{3: {}}
			a.start().follow(a.leader)
			a.invite(1, a.leader)
			a.record().restart(time.Second)
			a.state.Join = tt.join
			require.Equal(t, tt.memberHasJoin, a.resumes(1))
		})
	}
}
