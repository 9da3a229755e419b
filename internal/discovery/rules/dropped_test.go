package rules

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/record"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

// onlyVoter gives the instance the only vote. Host 2 is a silent non-voter.
func onlyVoter(in *instance) {
	c := clusterOf(1, 1, 1, 2)
	c.Members[1].Voting = false
	in.answer(1, 2)
	in.follow(c)
	in.StartReplica(1)
}

// oneOfThreeVoters gives the instance a vote. Hosts 2 and 3 are silent voters.
func oneOfThreeVoters(in *instance) {
	in.answer(1, 2, 3)
	in.follow(clusterOf(1, 1, 1, 2, 3))
	in.StartReplica(1)
	in.PeerAt(addr(2)).Err = errSilent
	in.PeerAt(addr(3)).Err = errSilent
}

var errSilent = errors.New("no response")

func (in *instance) failLookupsFor(d time.Duration) {
	in.wait(d)
	in.failLookup()
}

// followersRespond makes the hosts report that they follow the instance's cluster.
func (in *instance) followersRespond(hosts ...int) {
	for _, n := range hosts {
		in.from(n).Cluster = in.Cluster()
	}
}

func TestSignsOfIsolation(t *testing.T) {
	wasAlone := func(in *instance) {
		in.SetMembers(in.now, clusterOf(1, 2, 1))
		in.answer(1)
	}
	rows := []row[bool]{
		{"there is none", nil, true},
		{"its lookup hangs", func(in *instance) { in.wait(times.Confirmation) }, false},
		{"an answer that may be cached lacks it", func(in *instance) { in.answer(2) }, true},
		{"a later answer lacks it", func(in *instance) { in.answerFor(timing.MaxAnswerAge, 2) }, false},
		{"it was named until just now", func(in *instance) {
			in.answerFor(time.Hour, 1, 2, 3)
			in.answer(2)
		}, false},
		{"the list lacks it and its members, which respond", func(in *instance) {
			in.answerFor(time.Hour, 1, 2, 3)
			in.answer(4)
			in.followersRespond(2, 3)
		}, false},
		{"its machine was suspended", func(in *instance) {
			in.now.Lease += 5 * time.Second
			in.failLookupsFor(times.Confirmation - 5*time.Second)
		}, false},
		{"its machine was suspended during a lookup", func(in *instance) {
			in.now.Lease += 5 * time.Second
			in.answer(1, 2, 3)
			in.failLookupsFor(times.Confirmation - 5*time.Second)
		}, false},
		{"the list has its machine in another IP family", func(in *instance) {
			in.answerFor(time.Hour, 4, 5)
			in.IsRelisted = true
		}, true},
		{"that was before its lookups failed", func(in *instance) {
			in.answerFor(time.Hour, 4, 5)
			in.IsRelisted = true
			in.failLookup()
		}, false},
		{"its lookups fail briefly", func(in *instance) { in.failLookupsFor(times.Confirmation - 1) }, true},
		{"failure_confirms_none", func(in *instance) { in.failLookupsFor(times.Confirmation) }, false},
		{"its lookups fail, but it was alone", func(in *instance) {
			wasAlone(in)
			in.failLookupsFor(time.Hour)
		}, true},
		{"it has lost its IP address", func(in *instance) { in.HasLostIP = true }, false},
		{"it has lost its IP address, but was alone", func(in *instance) {
			wasAlone(in)
			in.HasLostIP = true
		}, true},
	}
	t.Run("the only voter", func(t *testing.T) { check(t, onlyVoter, mayServe, rows) })
	t.Run("every_replica_stops", func(t *testing.T) { check(t, oneOfThreeVoters, mayServe, rows) })
}

func TestServingWithoutANameServer(t *testing.T) {
	lookupsFail := func(in *instance) {
		oneOfThreeVoters(in)
		in.answer(1, 2, 4) // host 3 is newer than this answer, and host 4 is no member
		in.failLookupsFor(time.Hour)
	}
	shutsDownIn := func(c *report.Cluster) func(*instance) {
		return func(in *instance) {
			in.from(4).Leaving = true
			in.from(4).Cluster = c
			in.deliver()
			in.wait(time.Hour)
			in.followersRespond(2, 3)
		}
	}
	check(t, lookupsFail, mayServe, []row[bool]{
		{"all respond", func(in *instance) { in.followersRespond(2, 3, 4) }, true},
		{"all_must_respond/a member is silent", func(in *instance) { in.followersRespond(2, 4) }, false},
		{"all_must_respond/a listed instance is silent", func(in *instance) { in.followersRespond(2, 3) }, false},
		{"one follows another cluster", func(in *instance) {
			in.followersRespond(2, 3)
			in.from(4).Cluster = proposedBy(2, 4)
		}, false},
		{"one has shut down", shutsDownIn(clusterOf(1, 1, 1, 2, 3)), true},
		{"one has shut down in another cluster", shutsDownIn(proposedBy(2, 4)), false},
		{"one was about to move", func(in *instance) {
			in.from(4).Moving = true
			shutsDownIn(in.Cluster())(in)
		}, false},
		{"it has Join", func(in *instance) { in.Join = true }, true},
	})
}

func TestPauseDoesNotProlongAConfirmation(t *testing.T) {
	in := newInstance()
	oneOfThreeVoters(in)
	in.failLookupsFor(times.Confirmation - time.Second)
	in.Pause = DecideServing(in.State, in.now)
	require.True(t, in.Pause.MayServe(in.now))
	in.wait(time.Second)
	require.False(t, in.Pause.MayServe(in.now))
}

func TestReplicaCallsTheOthersBeforeItNeedsThem(t *testing.T) {
	check(t, oneOfThreeVoters, func(in *instance) bool { return len(IsolationTargets(in.State, in.now)) > 0 }, []row[bool]{
		{"it is listed", nil, false},
		{"a listed instance has shut down", func(in *instance) {
			in.followersRespond(2)
			in.from(2).Leaving = true
		}, true},
		{"a lookup fails", (*instance).failLookup, true},
		{"a lookup hangs", func(in *instance) { in.wait(times.Confirmation / 2) }, true},
		{"it was dropped", func(in *instance) {
			in.answerFor(time.Hour, 1, 2, 3)
			in.answer(2, 3)
		}, true},
	})
}

func TestEndOfIsolation(t *testing.T) {
	isolated := func(in *instance) {
		onlyVoter(in)
		in.answerFor(timing.MaxAnswerAge, 3)
		in.Pause = DecideServing(in.State, in.now)
	}
	check(t, isolated, func(in *instance) bool { return DecideServing(in.State, in.now).Isolated }, []row[bool]{
		{"nothing has changed", nil, true},
		{"a member responds", func(in *instance) { in.from(2) }, true},
		{"a listed instance responds", func(in *instance) { in.from(3) }, true},
		{"both respond", func(in *instance) { in.from(2); in.from(3) }, false},
		{"an instance of another cluster responds", func(in *instance) { in.from(2); in.from(3).Cluster = proposedBy(2, 3) }, true},
		{"its lookups fail, and a process without a cluster responds", func(in *instance) {
			in.followersRespond(2)
			in.from(3)
			in.failLookup()
		}, true},
		{"an answer that may be older names it", func(in *instance) { in.answerFor(timing.MaxAnswerAge-1, 1, 3) }, true},
		{"a later answer names it", func(in *instance) { in.answerFor(timing.MaxAnswerAge, 1, 3) }, false},
		{"the list names only the voter", func(in *instance) { in.answer(1) }, false},
		{"it has Join", func(in *instance) { in.Join = true }, false},
		{"there is a second voter", func(in *instance) { in.SetMembers(in.now, clusterOf(1, 2, 1, 2)) }, true},
		{"its replica is of an earlier cluster", func(in *instance) { in.Propose(in.now, proposedBy(2, 1)) }, false},
	})
	check(t, isolated, mayServe, []row[bool]{
		{"it first looks for a successor", func(in *instance) { in.followersRespond(2, 3) }, false},
		{"unless its lookups fail", func(in *instance) {
			in.followersRespond(2, 3)
			in.failLookup()
		}, true},
	})
}

func TestFoundingWaitsForDroppedInstances(t *testing.T) {
	old := clusterOf(1, 1, 1, 2, 3)
	hasLostItsQuorum := func(in *instance) { // host 4 is no member
		in.Times = times
		in.answer(1, 2, 3, 4)
		in.follow(old)
		in.answerFor(time.Hour, 1, 2, 3, 4)
	}
	mayServe := func(hosts ...int) outcome { return unmet(DroppedHaveStopped, hosts...) }
	lastReportOf3 := func(change func(*report.Report)) func(*instance) {
		return func(in *instance) {
			change(in.leads(3, old))
			in.deliver()
			in.answerFor(timing.MaxAnswerAge, 1, 2, 4)
		}
	}
	reportsInTheWait := func(c *report.Cluster) func(*instance) {
		return func(in *instance) {
			in.answerFor(time.Second, 1, 2, 4)
			in.from(3).Cluster = c
			in.deliver()
			in.watch(times.StopTime-time.Second, 1, 2, 4)
		}
	}
	check(t, hasLostItsQuorum, agreementOf, []row[outcome]{
		{"none was dropped", nil, permitted},
		{"dropped_have_stopped", func(in *instance) { in.watch(times.StopTime, 1) }, permitted},
		{"wait_is_from_drop", func(in *instance) { in.settle(1, 4) }, mayServe(2, 3)},
		{"wait_covers_cache", func(in *instance) { in.watch(timing.MaxAnswerAge+times.Confirmation, 1, 4) }, mayServe(2, 3)},
		{"spare_is_awaited", func(in *instance) {
			in.watch(times.StopTime, 1, 4)
			in.settle(1)
		}, mayServe(4)},
		{"an instance that was listed only during the outage", func(in *instance) {
			in.answer(1, 2, 3, 4, 5)
			in.settle(1, 2, 3, 4)
		}, permitted},
		{"an answer names the member again", func(in *instance) {
			in.watch(times.StopTime, 1, 2, 4)
			in.answer(1, 2, 3, 4)
			in.settle(1, 2, 4)
		}, mayServe(3)},
		{"drop_is_proven", func(in *instance) {
			in.SetMembers(in.now, clusterOf(1, 2, 1, 2, 5))
			in.answerFor(timing.MaxAnswerAge, 1, 2, 3, 4)
			in.watch(times.StopTime-1, 1, 2, 3, 4)
		}, mayServe(5)},
		{"report_restarts_wait", reportsInTheWait(old), mayServe(3)},
		{"another deployment has reused the address", reportsInTheWait(clusterOf(2, 1, 3)), permitted},
		{"goodbye_is_final", lastReportOf3(func(r *report.Report) { r.Leaving = true }), mayServe(3)},
		{"it may regain its quorum before its end", lastReportOf3(func(r *report.Report) { r.Leaving, r.Replica.Quorum = true, false }), mayServe(3)},
		{"it has said goodbye", lastReportOf3(func(r *report.Report) { r.Leaving, r.Goodbye = true, true }), permitted},
		{"its Shutdown must have ended", func(in *instance) {
			lastReportOf3(func(r *report.Report) { r.Leaving = true })(in)
			in.answerFor(times.Notice, 1, 2, 4)
		}, permitted},
		{"it may have canceled its move", func(in *instance) {
			lastReportOf3(func(r *report.Report) { r.Leaving, r.Moving = true, true })(in)
			in.answerFor(times.Notice, 1, 2, 4)
		}, mayServe(3)},
		{"the list may have named it while lookups failed", func(in *instance) {
			in.watch(times.StopTime, 1, 2, 4)
			in.failLookupsFor(timing.MaxAnswerAge + 1)
			in.settle(1, 2, 4)
		}, mayServe(3)},
		{"it has moved", func(in *instance) {
			lastReportOf3(func(r *report.Report) { r.Instance = "third" })(in)
			in.settle(1, 2, 4, 5)
			in.from(5).Instance, in.from(5).Seq = "third", 1
		}, permitted},
		{"this instance has moved", func(in *instance) {
			in.SetAddress(in.now, addr(5))
			in.settle(2, 3, 4, 5)
		}, permitted},
	})
}

// watch is like answerFor, but has an answer every second.
func (in *instance) watch(d time.Duration, hosts ...int) {
	for ; d > 0; d -= time.Second {
		in.answerFor(min(d, time.Second), hosts...)
	}
}

func TestWaitAfterARestart(t *testing.T) {
	const watched = 20 * time.Second
	// The former process has missed host 3. before may change what that process knew.
	restartsAfter := func(gap time.Duration, before func(former *instance)) func(*instance) {
		return func(in *instance) {
			former := newInstance()
			former.Times = times
			oneOfThreeVoters(former)
			former.answerFor(time.Hour, 1, 2, 3)
			former.watch(watched, 1, 2)
			if before != nil {
				before(former)
				former.deliver()
			}
			r := &record.Record{Known: MembersToRecord(former.State, former.now.Uptime)}
			members, _ := RecordedMembers(r, gap, in.now.Uptime)
			for _, m := range members {
				in.Sightings.AddRecorded(m)
			}
			in.Waits, in.RecordedEnds = RecordedWaits(r, gap, in.now.Uptime)
		}
	}
	then := func(restart func(*instance), d time.Duration, peerHasWatched time.Duration) func(*instance) {
		return func(in *instance) {
			restart(in)
			in.watch(d, 1, 2)
			in.from(2).ListUnchangedFor = peerHasWatched
		}
	}
	shutsDown := func(former *instance) { former.from(3).Leaving = true }
	short, long := restartsAfter(timing.MaxAnswerAge, nil), restartsAfter(time.Hour, nil)
	waits := unmet(DroppedHaveStopped, 3)
	check(t, func(in *instance) { in.Times = times }, agreementOf, []row[outcome]{
		{"a short gap keeps the wait", then(short, times.StopTime-watched, 0), permitted},
		{"a short gap does not count", then(short, times.StopTime-watched-1, 0), waits},
		{"gap_restarts_wait", then(long, times.StopTime-1, 0), waits},
		{"lookups had failed before a short gap", then(restartsAfter(0, (*instance).failLookup), times.StopTime-1, 0), waits},
		{"it has watched the list for long enough", then(long, times.StopTime, 0), permitted},
		{"record_keeps_wait", then(long, times.Settle, times.StopTime), permitted},
		{"the other instance has not watched for long enough", then(long, times.Settle, times.StopTime-1), waits},
		{"the other instance has another list", func(in *instance) {
			then(long, times.Settle, times.StopTime)(in)
			in.from(2).List = "another"
		}, waits},
		{"the member has reported lately", then(restartsAfter(0, func(former *instance) { former.followersRespond(3) }), times.Settle, time.Hour), waits},
		{"the member has shut down", then(restartsAfter(time.Hour, shutsDown), times.Settle, 0), permitted},
		{"the member may still be shutting down", then(restartsAfter(0, shutsDown), times.Settle, 0), waits},
		{"the member was listed after its Shutdown", func(in *instance) {
			restartsAfter(time.Hour, shutsDown)(in)
			in.answer(1, 2, 3)
			in.settle(1, 2)
		}, waits},
	})
}

func TestNewInstanceInheritsTheWait(t *testing.T) {
	const waited = 20 * time.Second
	old := clusterOf(1, 1, 2, 3, 4)
	hears := func(in *instance, c *report.Cluster, waited time.Duration) {
		in.from(2).Cluster, in.from(2).Awaits = c, map[string]time.Duration{addr(3): waited}
		in.deliver()
	}
	ranBesideASurvivor := func(in *instance) {
		in.Times = times
		in.answer(1, 2)
		hears(in, old, waited)
	}
	hearsAgainFrom := func(c *report.Cluster) func(*instance) {
		return func(in *instance) {
			in.watch(times.StopTime, 1, 2)
			hears(in, c, 0)
		}
	}
	waits := unmet(DroppedHaveStopped, 3)
	check(t, ranBesideASurvivor, agreementOf, []row[outcome]{
		{"wait_is_inherited", func(in *instance) { in.watch(times.StopTime-waited-1, 1) }, waits},
		{"the wait ends with the sender's", func(in *instance) { in.watch(times.StopTime-waited, 1) }, permitted},
		{"the wait of a survivor begins again", hearsAgainFrom(old), waits},
		{"a process in a crash loop prolongs no wait", hearsAgainFrom(nil), permitted},
		{"a process in a crash loop passes a wait on, but another has watched the list", func(in *instance) {
			in.watch(times.StopTime, 1, 2, 6)
			in.from(2).Awaits = map[string]time.Duration{addr(4): 0}
			in.from(6).ListUnchangedFor = times.StopTime
		}, permitted},
		{"the sender is not listed", func(in *instance) {
			in.from(5).Awaits = map[string]time.Duration{addr(4): 0}
			in.deliver()
			in.watch(times.StopTime-waited, 1)
		}, permitted},
	})
	check(t, ranBesideASurvivor, func(in *instance) map[string]time.Duration { return in.report().Awaits }, []row[map[string]time.Duration]{
		{"it passes the wait on", func(in *instance) { in.watch(time.Second, 1) }, map[string]time.Duration{addr(3): waited + time.Second}},
		{"until the wait has ended", func(in *instance) { in.watch(times.StopTime, 1) }, nil},
	})
}
