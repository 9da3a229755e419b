package rules

import (
	"testing"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

func yieldOf(in *instance) Yield { return DecideYield(in.State, in.now, in.latest(3)) }

// founderBesideARival makes the instance a founder in its grace period. Host 3 leads an earlier cluster, and is unlisted.
func founderBesideARival(in *instance) {
	in.answer(1, 2)
	in.found(proposedBy(2, 1))
	in.wait(time.Second)
	in.leads(3, clusterOf(1, 1, 3))
}

func TestFounderYields(t *testing.T) {
	// follower makes host 3 report that it follows c without a replica.
	follower := func(in *instance, c *report.Cluster, quiet time.Duration) *report.Report {
		r := in.from(3)
		r.Cluster = c
		r.Replica = nil
		r.Quiet = quiet
		return r
	}
	check(t, founderBesideARival, yieldOf, []row[Yield]{
		{"in its grace period", nil, GiveUpFounding},
		{"while it is proposing", func(in *instance) { in.Propose(in.now, proposedBy(3, 1)) }, GiveUpFounding},
		{"only once", (*instance).GiveUpFounding, KeepCluster},
		{"not once its cluster runs", func(in *instance) { in.seeRunning(in.Cluster()) }, KeepCluster},
		{"not to another deployment", func(in *instance) { in.message(3).ListsYou = false }, KeepCluster},
		{"to a later founder", func(in *instance) { in.leads(3, proposedBy(3, 3)).Replica.Ready = false }, GiveUpFounding},
		{"not to an earlier founder", func(in *instance) { in.leads(3, proposedBy(1, 3)).Replica.Ready = false }, KeepCluster},
		{"not to a mere proposal", func(in *instance) { follower(in, proposedBy(3, 4), 0) }, KeepCluster},
		{"to an instance that hears a quorum", func(in *instance) { follower(in, clusterOf(1, 1, 4), times.Settle-1) }, GiveUpFounding},
		{"not to an instance that hears none", func(in *instance) { follower(in, clusterOf(1, 1, 4), times.Settle) }, KeepCluster},
		{"not to its own follower", func(in *instance) { follower(in, clusterOf(2, 1, 1), 0) }, KeepCluster},
		{"to the rival of its follower", func(in *instance) { follower(in, in.Cluster(), 0).Rival = addr(4) }, GiveUpFounding},
		{"not to the rival of a stranger", func(in *instance) { follower(in, nil, 0).Rival = addr(4) }, KeepCluster},
	})
}

func TestEstablishedInstanceYields(t *testing.T) {
	own := clusterOf(1, 1, 1, 2)
	listNamesARival := func(in *instance) {
		in.follow(own)
		in.answerFor(timing.MaxAnswerAge+1, 1, 3, 4)
		in.leads(3, clusterOf(2, 1, 3, 4))
	}
	check(t, listNamesARival, yieldOf, []row[Yield]{
		{"the list lacks half of its members", nil, AbandonUnlisted},
		{"the list names its members too", func(in *instance) { in.answer(1, 2, 3, 4) }, KeepCluster},
		{"a cache may hide a new member", func(in *instance) { in.SetMembers(in.now, clusterOf(1, 2, 1, 5)) }, KeepCluster},
		{"the rival is unlisted too", func(in *instance) { in.answer(1, 3) }, KeepCluster},
		{"the rival has no quorum", func(in *instance) { in.from(3).Replica.Quorum = false }, KeepCluster},
		{"its cluster was replaced", func(in *instance) { in.from(3).Replaced = own.ID }, AbandonReplaced},
		{"it has given up already", func(in *instance) { in.Abandon(in.now) }, KeepCluster},
	})
}

func TestIsFounderUnlisted(t *testing.T) {
	check(t, founderBesideARival, func(in *instance) bool { return IsFounderUnlisted(in.State) }, []row[bool]{
		{"it is listed", nil, false},
		{"its lookup fails", (*instance).failLookup, false},
		{"an answer lacks it", func(in *instance) { in.answer(2) }, true},
		{"its cluster runs already", func(in *instance) {
			in.seeRunning(in.Cluster())
			in.answer(2)
		}, false},
	})
}

func TestRecentHost(t *testing.T) {
	isRecentHost := func(in *instance) bool {
		_, isRecent := RecentHost(in.State, in.now, in.latest(3))
		return isRecent
	}
	check(t, founderBesideARival, isRecentHost, []row[bool]{
		{"it runs a rival", nil, true},
		{"its replica has no quorum yet", func(in *instance) { in.from(3).Replica.Quorum = false }, true},
		{"its cluster has just begun to run", func(in *instance) { in.leads(3, proposedBy(1, 3)) }, true},
		{"its cluster has never run", func(in *instance) { in.leads(3, proposedBy(1, 3)).Replica.Ready = false }, false},
		{"it has no replica", func(in *instance) { in.from(3).Replica = nil }, false},
		{"it is too old to be hidden", func(in *instance) { in.from(3).ListedFor = time.Hour }, false},
		{"its process is old, but was listed late", func(in *instance) {
			in.from(3).Uptime = time.Hour
			in.from(3).ListedFor = time.Second
		}, true},
		{"it is of another deployment", func(in *instance) { in.message(3).ListsYou = false }, false},
		{"rule 2 covers it", func(in *instance) { in.follow(in.from(3).Cluster) }, false},
	})
}

func TestRivalIsReported(t *testing.T) {
	check(t, founderBesideARival, func(in *instance) string { return in.report().Rival }, []row[string]{
		{"in the grace period", nil, addr(3)},
		{"not without a cluster", func(in *instance) {
			in.Abandon(in.now)
			in.wait(time.Second)
		}, ""},
		{"not once the own cluster runs", func(in *instance) { in.seeRunning(in.Cluster()) }, ""},
		{"not from before the acceptance", func(in *instance) {
			in.deliver()
			in.Accept(in.now, proposedBy(3, 2))
		}, ""},
		{"not without a quorum", func(in *instance) { in.from(3).Replica.Quorum = false }, ""},
		{"not from another deployment", func(in *instance) { in.message(3).ListsYou = false }, ""},
	})
}
