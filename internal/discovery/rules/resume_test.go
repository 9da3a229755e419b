package rules

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/list"
	"github.com/quorumlock/quorumlock/internal/discovery/record"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/state"
)

var recorded = clusterOf(1, 5, 1, 2, 3)

// findRecord gives the instance the replica of a former process, whose list was hosts 1 to 3.
func (in *instance) findRecord(gap time.Duration) {
	in.BeginResuming(&record.Replica{
		ID:         1,
		Cluster:    recorded,
		List:       listOf(1, 1, 2, 3).Digest,
		LeaseClock: in.now.Lease - gap,
		Clock:      in.now.Wall.Add(-gap).UnixMilli(),
	})
}

// resumptionBy returns the rule of a table about one proof. Where all proofs fail, the outcome is that of the given proof.
func resumptionBy(prove func(*state.State, state.Time, *state.Resumption) Verdict) func(*instance) outcome {
	return func(in *instance) outcome {
		v := DecideResumption(in.State, in.now)
		if v.Unmet == NeverRunsTwice {
			byProof := prove(in.State, in.now, in.Resumption())
			byProof.permits = false // only DecideResumption permits the step
			return outcomeOf(byProof)
		}
		return outcomeOf(v)
	}
}

func TestProofByAWitness(t *testing.T) {
	const gap = 7 * time.Minute
	const gapWithDrift = 8 * time.Minute
	noWitness := unmet(WitnessIsOlder)
	host2IsAWitness := func(in *instance) {
		in.findRecord(gap)
		in.answer(1, 2, 3)
		in.from(2).Cluster = recorded
		in.message(2).Promise = &report.Promise{Instance: in.ID, Following: gapWithDrift + 1}
	}
	check(t, host2IsAWitness, resumptionBy(proveByWitness), []row[outcome]{
		{"one witness is enough", nil, permitted},
		{"the witness leads the cluster", func(in *instance) { in.leads(2, recorded) }, permitted},
		{"witness_is_older", func(in *instance) { in.message(2).Promise.Following = gapWithDrift }, noWitness},
		{"witness_is_older/by the wall clock too", func(in *instance) { in.now.Wall = in.now.Wall.Add(time.Second) }, noWitness},
		{"witness_is_older/by the lease clock too", func(in *instance) { in.now.Lease += time.Second }, noWitness},
		{"quorum_is_no_proof", func(in *instance) {
			in.leads(2, recorded)
			in.message(2).Promise.Following = time.Minute
		}, noWitness},
		{"promise_is_to_process", func(in *instance) { in.message(2).Promise.Instance = "its predecessor" }, noWitness},
		{"promise_is_to_listed", func(in *instance) {
			in.answer(2)
			witness := newInstance()
			witness.MakePromise(witness.now, in.report())
			in.message(2).Promise.Instance = witness.PeerAt(addr(1)).PromisedTo
			in.answer(1, 2)
		}, noWitness},
		{"the witness's latest message has no promise", func(in *instance) {
			in.deliver()
			in.from(2).Cluster = recorded
		}, noWitness},
		{"the witness is unlisted", func(in *instance) { in.answer(1, 3) }, noWitness},
		{"the witness follows another cluster", func(in *instance) { in.from(2).Cluster = proposedBy(2, 2) }, noWitness},

		// These obstacles come before any proof.
		{"it has given the replica up", (*instance).GiveUpResuming, unmet(IsResuming)},
		{"the instance is shutting down", func(in *instance) { in.Leaving = true }, unmet(NotLeaving)},
		{"its lookup fails", (*instance).failLookup, unmet(ListNamesInstance)},
		{"it was paused", func(in *instance) { in.Pause.ServesUntil = in.now.Lease }, unmet(NotPaused)},
		{"another listed cluster runs", func(in *instance) { in.leads(3, clusterOf(2, 1, 3)) }, unmet(NoListedRival, 3)},
		{"an unlisted cluster runs", func(in *instance) { in.leads(9, clusterOf(2, 1, 9)) }, permitted},
	})
}

func TestProofByAShortGap(t *testing.T) {
	allHavePromised := func(in *instance) {
		in.findRecord(0)
		in.answer(1, 2, 3)
		in.message(2).Promise = &report.Promise{Instance: in.ID, ListIsComplete: true}
		in.message(3).Promise = &report.Promise{Instance: in.ID, ListIsComplete: true}
	}
	hiddenMember := func(join, mayFound bool) func(*instance) {
		return func(in *instance) {
			in.Join = join
			in.Sightings.AddRecorded(list.Member{Cluster: recorded, ID: 4, Address: addr(4), MayFound: mayFound})
		}
	}
	check(t, allHavePromised, resumptionBy(proveByShortGap), []row[outcome]{
		{"the gap is just short enough", func(in *instance) { in.wait(times.ShortGap - 1) }, permitted},
		{"record_is_young", func(in *instance) { in.wait(times.ShortGap) }, unmet(RecordIsYoung)},
		{"all_promise/an instance is silent", func(in *instance) { delete(in.inbox, 3) }, unmet(AllPromise)},
		{"all_promise/a report is no promise", func(in *instance) { in.message(3).Promise = nil }, unmet(AllPromise)},
		{"all_promise/an instance has stopped responding since", func(in *instance) {
			in.deliver()
			in.Peers[addr(3)].Err = errors.New("connection refused")
		}, unmet(AllPromise)},
		{"no_other_cluster", func(in *instance) { in.from(3).Cluster = proposedBy(2, 3) }, unmet(NoOtherCluster, 3)},
		{"lists_agree", func(in *instance) { in.from(3).List = "another" }, unmet(ListsAgree, 3)},
		{"members_are_gone/for the other instances", func(in *instance) { in.message(3).Promise.ListIsComplete = false }, unmet(MembersAreGone)},
		{"members_are_gone/for this instance", hiddenMember(false /* join */, false /* mayFound */), unmet(MembersAreGone)},
		{"members_are_gone/with Join", hiddenMember(true /* join */, true /* mayFound */), unmet(MembersAreGone)},
		{"the hidden member has Join too", hiddenMember(true /* join */, false /* mayFound */), permitted},
		{"members_are_gone/it has made a promise", func(in *instance) { in.promise(4, "restarted") }, unmet(MembersAreGone)},
		{"the former process has made that promise", func(in *instance) { in.Recent.Add(addr(4), list.Recorded, 0) }, permitted},
		{"a hidden process hosts another cluster", func(in *instance) { in.Recent.Add(addr(4), list.OtherCluster, 0) }, permitted},
		{"a new list may be a sample", func(in *instance) { in.Resumption().List = "another" }, unmet(ListHasSettled)},
		{"a new list has settled", func(in *instance) {
			in.Resumption().List = "another"
			in.answerFor(times.Unit, 1, 2, 3)
		}, permitted},
		{"a backup is to be restored", func(in *instance) { in.HasBackup = true }, unmet(NoBackupWaits)},
	})
}

func TestPromiseTo(t *testing.T) {
	promise := func(following time.Duration, listIsComplete bool) *report.Promise {
		return &report.Promise{Instance: "restarted", Following: following, ListIsComplete: listIsComplete}
	}
	host2Resumes := func(in *instance) {
		in.follow(recorded)
		in.answerFor(time.Hour, 1, 2, 3)
		in.promise(2, "restarted")
		in.from(2).Resuming = true
	}
	rule := func(in *instance) *report.Promise { return PromiseTo(in.State, in.now, in.Peers[addr(2)]) }
	check(t, host2Resumes, rule, []row[*report.Promise]{
		{"it has followed throughout", nil, promise(time.Hour, true)},
		{"the peer has resumed", func(in *instance) { in.from(2).Resuming = false }, nil},
		{"witness_is_unbroken/by another cluster", func(in *instance) {
			in.Accept(in.now, proposedBy(2, 3))
			in.follow(recorded)
		}, promise(0, true)},
		{"witness_is_unbroken/by an answer that lacks it", func(in *instance) { in.answer(2, 3) }, promise(0, false)},
		{"witness_is_unbroken/by a move", func(in *instance) { in.SetAddress(in.now, addr(3)) }, promise(0, true)},
		{"witness_is_unbroken/by a pause", func(in *instance) { in.NotePause(in.now) }, promise(0, true)},
		{"witness_is_unbroken/by a pause that it has not noted", func(in *instance) { in.Pause.ServesUntil = 0 }, nil},
		{"without a cluster, a pause does not matter", func(in *instance) {
			in.Abandon(in.now)
			in.Pause.ServesUntil = 0
		}, promise(0, true)},
		{"members_are_gone", func(in *instance) { in.SetMembers(in.now, clusterOf(1, 6, 1, 2, 4)) }, promise(time.Hour, false)},
		{"its backup is not needed", func(in *instance) { in.HasBackup = true }, promise(time.Hour, true)},
		{"it has a backup to restore", func(in *instance) {
			in.Abandon(in.now)
			in.HasBackup = true
		}, promise(0, false)},
	})
}

func TestEndsResumption(t *testing.T) {
	resuming := func(in *instance) {
		in.findRecord(0)
		in.from(2)
	}
	check(t, resuming, func(in *instance) bool { return EndsResumption(in.State, in.latest(2)) }, []row[bool]{
		{"the sender knows nothing", nil, false},
		{"the cluster was replaced", func(in *instance) { in.from(2).Replaced = recorded.ID }, true},
		{"the replica was removed", func(in *instance) { in.from(2).Cluster = clusterOf(1, 6, 2, 3) }, true},
		{"another replica was removed", func(in *instance) { in.from(2).Cluster = clusterOf(1, 6, 1, 2) }, false},
		{"the sender is behind", func(in *instance) { in.from(2).Cluster = clusterOf(1, 4, 2, 3) }, false},
		{"the instance has no replica to resume", (*instance).GiveUpResuming, false},
	})
}

func TestReplicaToRecord(t *testing.T) {
	describe := func(in *instance) string {
		r := ReplicaToRecord(in.State, in.now)
		if r == nil {
			return ""
		}
		return fmt.Sprintf("it ran %v ago", (&state.Resumption{Replica: r}).Gap(in.now))
	}
	accept := func(in *instance) { in.Accept(in.now, proposedBy(2, 2)) }
	voter := func(in *instance) {
		in.follow(recorded)
		in.StartReplica(1)
	}
	check(t, voter, describe, []row[string]{
		{"the replica runs", nil, "it ran 0s ago"},
		{"cluster_has_run", func(in *instance) { in.found(proposedBy(2, 1)) }, ""},
		{"it has accepted a proposal", accept, ""},
		{"accepting_stops/even if a late report brings the cluster back", func(in *instance) {
			accept(in)
			in.follow(recorded)
		}, ""},
		{"the replica was removed", func(in *instance) { in.SetMembers(in.now, clusterOf(1, 6, 2, 3)) }, ""},
		{"the process was paused", func(in *instance) { in.Pause.ServesUntil = 0 }, ""},
	})
	check(t, func(in *instance) { in.findRecord(time.Minute) }, describe, []row[string]{
		{"time_is_of_replica", func(in *instance) { in.wait(time.Minute) }, "it ran 2m0s ago"},
		{"accepting_gives_up", accept, ""},
	})
}

func TestResumeTargets(t *testing.T) {
	resuming := func(in *instance) {
		in.findRecord(0)
		in.answer(1, 2, 4)
	}
	check(t, resuming, func(in *instance) []string { return ResumeTargets(in.State, in.now) }, []row[[]string]{
		{"a short gap needs all listed instances", nil, addrs(1, 2, 4)},
		{"later, it asks the members for a witness", func(in *instance) { in.wait(times.ShortGap) }, addrs(1, 2, 3)},
		{"it has given up", (*instance).GiveUpResuming, nil},
	})
}
