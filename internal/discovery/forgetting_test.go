//go:build unix

package discovery

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/exchange"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

// The clocks were set back, so the cluster that host 3 proposes looks older than the cluster that it replaces.
func TestWallClocksMakeNoInstanceForgetAMember(t *testing.T) {
	for _, knewOldCluster := range []bool{true, false} {
		runInBubble(t, fmt.Sprint("knew the old cluster=", knewOldCluster), func(t *testing.T, f *fixture) {
			a, delayed, proposed := f.open(1), leaderReport(clusterOf(5, 1, 2), 2), proposedBy(4, 3)
			if knewOldCluster {
				a.follow(delayed)
			}
			a.settle(1, 2, 3)
			require.NoError(t, a.offer(proposed, a.report()))
			a.follow(delayed)
			a.hear(delayed)
			a.settle(1, 2)
			require.ErrorContains(t, a.offer(proposedBy(6, 2), a.report()), addr(3))

			time.Sleep(timing.MaxAnswerAge)
			a.hear(delayed)
			require.True(t, a.state.Sightings.Knows(proposed), "waiting makes the answer no later")
			a.answer(1, 2)
			a.hear(delayed)
			require.False(t, a.state.Sightings.Knows(proposed), "no cached answer can hide host 3 any more")
		})
	}
}

// The members at hosts 3 and 4 have just started. After its restart, the instance gets a cached list without one of them.
func TestCrashAfterAnAcceptanceForgetsNoMember(t *testing.T) {
	for name, tt := range map[string]struct{ listed, hidden int }{"an old member": {4, 3}, "the founder": {3, 4}} {
		runInBubble(t, name, func(t *testing.T, f *fixture) {
			a := &restartable{f: f, dir: t.TempDir(), boot: "boot", witness: f.open(2)}
			a.start().follow(leaderReport(clusterOf(1, 1, 3), 3))
			a.record().settle(1, 3, 4)
			require.NoError(t, a.offer(proposedBy(2, 4), a.report()))
			a.restart(0).settle(1, tt.listed)
			require.ErrorContains(t, a.offer(proposedBy(3, tt.listed), a.report()), addr(tt.hidden))
		})
	}
}

func TestPromiseIsRecordedAtOnce(t *testing.T) {
	runInBubble(t, "to an old member", func(t *testing.T, f *fixture) {
		a := newRestartable(f)
		a.Go(a.recordLoop)
		synctest.Wait()
		a.hear(&report.Report{Instance: "restarted", Address: addr(3), Groups: 1, Resuming: true})
		time.Sleep(2 * timing.RecordPause)
		a.restart(0).settle(1)
		a.requireWaitsFor(3)
	})
}

// Host 3 has long been a member, and host 4 is none.
func TestRestartKeepsAPromise(t *testing.T) {
	for name, tt := range map[string]struct {
		promisedTo int
		then       func(*restartable)
	}{
		"to an instance that is no known member": {4, func(*restartable) {}},
		"through a second restart":               {4, func(a *restartable) { a.record().restart(0) }},
		"although a report has the member's former age": {3, func(a *restartable) {
			a.leader.Sightings = map[uint64]report.Sighting{3: {Age: time.Hour}}
			a.follow(a.leader)
		}},
	} {
		runInBubble(t, name, func(t *testing.T, f *fixture) {
			a := &restartable{f: f, dir: t.TempDir(), boot: "boot", leader: leaderReport(clusterOf(1, 1, 3), 3), witness: f.open(2)}
			a.staysListed = true // otherwise any restart of this instance begins the wait again
			a.start()
			if tt.promisedTo == 3 {
				a.follow(a.leader)
			}
			time.Sleep(time.Hour)
			a.hear(&report.Report{Instance: "restarted", Address: addr(tt.promisedTo), Groups: 1, Resuming: true})
			expiry := time.Now().Add(timing.MaxAnswerAge)
			tt.then(a.record().restart(10 * time.Second))
			a.settle(1)
			time.Sleep(time.Until(expiry) - time.Millisecond)
			a.answer(1)
			a.requireWaits("may have restarted")
			require.ErrorContains(t, a.offer(proposedBy(2, 2), a.report()), "may have restarted")

			time.Sleep(2 * time.Millisecond)
			a.answer(1)
			a.requireFounds()
		})
	}
}

// Host 2 has resumed its cluster by a wrong list, so it has asked for no promise. It is then cut off, and a cache returns
// an answer from the time of its restart.
func TestRivalThatFallsSilentIsNotForgotten(t *testing.T) {
	const listedFor = 5 * time.Second
	hearRival := func(f *fixture, listed ...int) *testInstance {
		a, rival := f.open(1), leaderReport(clusterOf(1, 1, 2), 2)
		rival.Uptime = time.Hour
		rival.ListedFor = listedFor
		a.answer(listed...)
		a.observe(&exchange.Message{Report: rival})
		a.settle(1)
		return a
	}
	runInBubble(t, "until no cache can hide it", func(t *testing.T, f *fixture) {
		expiry := time.Now().Add(timing.MaxAnswerAge - listedFor)
		a := hearRival(f, 1, 2)
		time.Sleep(time.Until(expiry) - time.Millisecond)
		a.answer(1)
		a.requireWaits("may have restarted")
		time.Sleep(2 * time.Millisecond)
		a.answer(1)
		a.requireFounds()
	})
	runInBubble(t, "even by the next process", func(t *testing.T, f *fixture) {
		a := newRestartable(f)
		a.Go(a.recordLoop)
		synctest.Wait()
		a.hear(leaderReport(clusterOf(2, 1, 4), 4))
		time.Sleep(2 * timing.RecordPause)
		a.restart(time.Second).settle(1)
		a.requireWaits("may have restarted")
	})
	runInBubble(t, "unless it is of another deployment", func(t *testing.T, f *fixture) {
		hearRival(f, 1).requireFounds()
	})
}

// Host 2 has long had the only vote. It has come back without asking for a promise, reports once, and is cut off.
func TestNewProcessOfAnOldVoterIsNotForgotten(t *testing.T) {
	const age = 5 * time.Second
	c := clusterOf(1, 1, 2)
	withAge := func(r *report.Report, age time.Duration) *report.Report {
		r.Uptime = time.Hour // as after a change of address
		r.ListedFor = age
		r.Sightings = map[uint64]report.Sighting{2: {Age: age}}
		return r
	}
	former := withAge(leaderReport(c, 2), time.Hour)
	resumed := withAge(leaderReport(c, 2), age)
	for name, hear := range map[string]func(a *testInstance){
		"by an instance that knew the former process": func(a *testInstance) {
			a.follow(former)
			a.hear(resumed)
		},
		"after a late report of the former process": func(a *testInstance) {
			a.follow(resumed)
			a.hear(former)
		},
		"although another instance takes it for ended": func(a *testInstance) {
			a.follow(resumed)
			ended := map[uint64]report.Sighting{2: {Age: time.Hour, Ended: true}}
			a.hear(&report.Report{Address: addr(3), Cluster: c, ListedFor: time.Hour, List: listOf(1, 1).Digest, Sightings: ended})
		},
		"by an instance that has not adopted its cluster": func(a *testInstance) { a.observe(&exchange.Message{Report: resumed}) },
		"while its replica is still opening":              func(a *testInstance) { a.hear(withAge(voterReport(c, 2), age)) },
	} {
		for _, restarts := range []bool{false, true} {
			runInBubble(t, fmt.Sprint(name, "/restarts=", restarts), func(t *testing.T, f *fixture) {
				a := &restartable{f: f, dir: t.TempDir(), boot: "boot", witness: f.open(9)}
				a.staysListed = true // otherwise any restart of this instance begins the wait again
				expiry := time.Now().Add(timing.MaxAnswerAge - age)
				a.start().answer(1, 2)
				hear(a.testInstance)
				if restarts {
					a.record().restart(0)
				}
				a.settle(1)
				time.Sleep(time.Until(expiry) - time.Millisecond)
				a.answer(1)
				a.requireWaits(addr(2))
				time.Sleep(2 * time.Millisecond)
				a.answer(1)
				a.requireFounds()
			})
		}
	}
}
