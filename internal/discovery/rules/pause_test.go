package rules

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

func mayServe(in *instance) bool { return DecideServing(in.State, in.now).MayServe(in.now) }

func TestPauseIsNoticedWhenServingEnds(t *testing.T) {
	for pause, isTooLong := range map[time.Duration]bool{times.MaxPause - 1: false, times.MaxPause: true} {
		in := newInstance()
		in.Pause = DecideServing(in.State, in.now)
		in.now.Lease += pause // the uptime stands still while a machine is suspended
		require.Equal(t, isTooLong, WasPaused(in.State, in.now))
		require.Equal(t, !isTooLong, in.Pause.MayServe(in.now))
	}
}

func TestServingAfterAPause(t *testing.T) {
	hasTriedHost2 := func(in *instance) {
		in.answer(1, 2)
		in.follow(clusterOf(1, 1, 1, 2))
		in.StartReplica(1)
		in.Pause = DecideServing(in.State, in.now)
		in.wait(times.MaxPause)
		in.NotePause(in.now)
		in.PeerAt(addr(2)).TriedAt = in.now.Uptime
	}
	check(t, hasTriedHost2, mayServe, []row[bool]{
		{"it has not read its list", nil, false},
		{"it has read its list", func(in *instance) { in.answer(1, 2) }, true},
		{"it has not tried a new address", func(in *instance) { in.answer(1, 2, 3) }, false},
		{"its exchange began before the pause", func(in *instance) {
			in.answer(1, 2)
			in.PeerAt(addr(2)).TriedAt--
		}, false},
		{"another listed cluster runs", func(in *instance) {
			in.answer(1, 2)
			in.leads(2, clusterOf(2, 1, 2))
		}, false},
		{"its own cluster runs", func(in *instance) {
			in.answer(1, 2)
			in.leads(2, in.Cluster())
		}, true},
		{"its lookup fails", (*instance).failLookup, false},
		{"with Join, it has not read its list", func(in *instance) { in.Join = true }, false},
		{"with Join, its lookup fails", func(in *instance) {
			in.Join = true
			in.failLookup()
		}, true},
		{"it hosts no replica", func(in *instance) { in.EndReplica(in.Replica()) }, true},
	})
}

// onlyVoter gives the instance the only vote. Host 2 is a silent non-voter.
func onlyVoter(in *instance) {
	c := clusterOf(1, 1, 1, 2)
	c.Members[1].Voting = false
	in.answer(1, 2)
	in.follow(c)
	in.StartReplica(1)
}

func TestSignsOfIsolation(t *testing.T) {
	lookupsFailFor := func(d time.Duration, hosts ...int) func(*instance) {
		return func(in *instance) {
			in.answer(hosts...)
			in.wait(d)
			in.failLookup()
		}
	}
	check(t, onlyVoter, mayServe, []row[bool]{
		{"there is none", nil, true},
		{"its last answer is old", func(in *instance) { in.wait(time.Hour) }, true},
		{"an answer that may be cached lacks it", func(in *instance) { in.answer(2) }, true},
		{"a later answer lacks it", func(in *instance) { in.answerFor(timing.MaxAnswerAge, 2) }, false},
		{"its lookups fail briefly", lookupsFailFor(timing.MaxAnswerAge-1, 1, 2), true},
		{"its lookups fail for long", lookupsFailFor(timing.MaxAnswerAge, 1, 2), false},
		{"its lookups fail, but it was alone", lookupsFailFor(timing.MaxAnswerAge, 1), true},
		{"it has lost its IP address", func(in *instance) { in.HasLostIP = true }, false},
		{"it has lost its IP address, but was alone", func(in *instance) {
			in.answer(1)
			in.HasLostIP = true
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
		{"a member responds", func(in *instance) { in.from(2) }, false},
		{"a listed instance responds", func(in *instance) { in.from(3) }, false},
		{"an instance of another cluster responds", func(in *instance) { in.from(3).Cluster = proposedBy(2, 3) }, true},
		{"an answer that may be older names it", func(in *instance) { in.answerFor(timing.MaxAnswerAge-1, 1, 3) }, true},
		{"a later answer names it", func(in *instance) { in.answerFor(timing.MaxAnswerAge, 1, 3) }, false},
		{"the list names only the voter", func(in *instance) { in.answer(1) }, false},
		{"it has Join", func(in *instance) { in.Join = true }, false},
		{"there is a second voter", func(in *instance) { in.SetMembers(in.now, clusterOf(1, 2, 1, 2)) }, false},
		{"another instance has the vote", func(in *instance) { in.SetMembers(in.now, clusterOf(1, 2, 2)) }, false},
		{"its replica is of an earlier cluster", func(in *instance) { in.Propose(in.now, proposedBy(2, 1)) }, false},
	})
	check(t, isolated, mayServe, []row[bool]{
		{"it first looks for a successor", func(in *instance) { in.from(2) }, false},
		{"unless its lookups fail", func(in *instance) {
			in.from(2)
			in.failLookup()
		}, true},
	})
}
