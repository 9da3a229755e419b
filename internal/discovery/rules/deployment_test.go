package rules

import (
	"testing"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/list"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

func belongs(in *instance) bool { return mayBelong(in.State, in.now, in.latest(2)) }

func TestSenderThatWasNeverListed(t *testing.T) {
	c := clusterOf(1, 1, 3)
	stranger := func(in *instance) {
		in.answer(1, 3)
		in.from(2).Cluster = c
		in.message(2).ListsYou = false
	}
	check(t, stranger, belongs, []row[bool]{
		{"is of another deployment", nil, false},
		{"unless it lists this instance", func(in *instance) { in.message(2).ListsYou = true }, true},
		{"or follows a known cluster", func(in *instance) { in.follow(c) }, true},
	})
}

func TestSenderThatHasLeftTheList(t *testing.T) {
	const longEnough = timing.MaxAnswerAge + timing.ListMemory
	newProcessAtAFormerAddress := func(in *instance) {
		in.answerFor(time.Hour, 1, 2)
		in.answerFor(longEnough, 1)
		in.leads(2, clusterOf(1, 1, 2)).Uptime = longEnough + timing.MaxAnswerAge - 1
		in.message(2).ListsYou = false
	}
	check(t, newProcessAtAFormerAddress, belongs, []row[bool]{
		{"the address has passed to another deployment", nil, false},
		{"an answer has named this very process", func(in *instance) { in.from(2).Uptime++ }, true},
		{"that answer may have named a dead member", func(in *instance) {
			in.from(2).Uptime++
			in.Sightings.AddRecorded(list.Member{Cluster: clusterOf(2, 1, 2), ID: 2, Address: addr(2)})
		}, false},
		{"it has no list of its own", func(in *instance) { in.from(2).Unlisted = true }, true},
		{"a cache may explain the lists", func(in *instance) { in.answer(1, 3) }, true},
		{"its other members were never listed", func(in *instance) { in.leads(2, clusterOf(1, 1, 2, 8, 9)).Unlisted = true }, false},
		{"it was listed a moment ago", func(in *instance) {
			in.answer(1, 2)
			in.answerFor(timing.ListMemory, 1)
			in.leads(2, clusterOf(1, 1, 2, 8, 9))
		}, true},
	})
}

func TestForgettableAddresses(t *testing.T) {
	host2HasLeft := func(in *instance) {
		in.answer(1, 2)
		in.answerFor(timing.ListMemory+1, 1)
	}
	check(t, host2HasLeft, func(in *instance) []string { return ForgettableAddresses(in.State, in.now) }, []row[[]string]{
		{"no cluster runs", nil, nil},
		{"the cluster runs", func(in *instance) {
			in.follow(clusterOf(1, 1, 1))
			in.from(2)
		}, addrs(2)},
		{"the cluster has lost its leader", func(in *instance) {
			in.follow(clusterOf(1, 1, 1))
			in.wait(times.Unreachable)
		}, nil},
		{"the cluster is in its grace period", func(in *instance) {
			founder := leaderReport(proposedBy(1, 1), 1)
			founder.Replica.Ready = false
			in.found(founder.Cluster)
			in.Learn(in.now, founder)
		}, nil},
		{"it is a member", func(in *instance) { in.follow(clusterOf(1, 1, 1, 2)) }, nil},
		{"it has long been silent", func(in *instance) {
			in.from(2)
			in.deliver()
			in.answerFor(timing.OutageMemory+1, 1)
		}, addrs(2)},
		{"it still responds", func(in *instance) {
			in.answerFor(timing.OutageMemory, 1)
			in.from(2)
		}, nil},
	})
}
