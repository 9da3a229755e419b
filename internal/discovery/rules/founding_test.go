package rules

import (
	"errors"
	"syscall"
	"testing"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/list"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

// waitsFor is the obstacle for an unlisted member at host n.
func waitsFor(n int) outcome { return unmet(EveryVoterCounts, n) }

func TestDecideFounding(t *testing.T) {
	notItsTurn := unmet(FounderIsDue)
	host2IsSilent := unmet(AllAnswer, 2)
	twoIdleInstances := func(in *instance) {
		in.settle(1, 2)
		in.from(2)
	}
	rule := func(in *instance) outcome {
		v, others := DecideFounding(in.State, in.now)
		o := outcomeOf(v)
		for _, r := range others {
			o.addresses = append(o.addresses, r.Address)
		}
		return o
	}
	check(t, twoIdleInstances, rule, []row[outcome]{
		{"all agree", nil, outcome{permits: true, addresses: addrs(2)}},
		{"all_answer/it was never heard", func(in *instance) { clear(in.inbox) }, host2IsSilent},
		{"all_answer/its report is too old", func(in *instance) {
			in.deliver()
			in.wait(times.Unreachable)
		}, host2IsSilent},
		{"all_answer/an exchange has failed since", func(in *instance) {
			in.deliver()
			in.Peers[addr(2)].Err = syscall.ECONNREFUSED
		}, host2IsSilent},
		{"lists_agree", func(in *instance) { in.from(2).List = "another" }, unmet(ListsAgree, 2)},
		{"shared_is_later", func(in *instance) {
			own := addrs(1, 2, 3)
			shared := &report.SharedAnswer{From: addr(2), Addresses: addrs(1, 2), Added: addrs(1), Removed: addrs(3)}
			in.RecordAnswer(in.now, in.List.ChooseLatest(own, []*report.SharedAnswer{shared}, nil, nil), nil, in.now.Uptime)
		}, unmet(AllAnswer, 3)},
		{"reports_are_judged", func(in *instance) { in.from(2).Obstacle = "any text" }, unmet(ReportsAreJudged, 2)},
		{"the founder has an obstacle", func(in *instance) { in.Leaving = true }, unmet(NotLeaving)},
		{"a voter has only just become reachable", func(in *instance) { in.leads(2, clusterOf(1, 1, 2)).Replica.Quorum = false }, unmet(VotersHadTime)},
		{"the list is a sample", func(in *instance) {
			for n := 3; n <= 6; n++ {
				in.answer(1, n)
			}
		}, unmet(ListIsNoSample)},
		{"no instance can host a replica", func(in *instance) {
			in.HostAfter = time.Hour
			in.from(2).CannotFound = true
		}, unmet(FounderCanHost)},
		{"all instances have Join", func(in *instance) {
			in.Join = true
			in.from(2).CannotFound = true
		}, notItsTurn},
		{"another instance is the founder", func(in *instance) { in.HostAfter = time.Hour }, notItsTurn},
		{"its list lacks it", func(in *instance) { in.settle(2) }, notItsTurn},
		{"it has a leader", func(in *instance) { in.follow(clusterOf(1, 1, 2)) }, notItsTurn},
		{"it is proposing", func(in *instance) { in.Propose(in.now, proposedBy(1, 1)) }, notItsTurn},
	})
}

func agreementOf(in *instance) outcome { return outcomeOf(DecideAgreement(in.State, in.now)) }

func TestDecideAgreement(t *testing.T) {
	check(t, func(in *instance) { in.settle(1, 2) }, agreementOf, []row[outcome]{
		{"nothing is wrong", nil, permitted},
		{"it is shutting down", func(in *instance) { in.Leaving = true }, unmet(NotLeaving)},
		{"it is proposing", func(in *instance) { in.Propose(in.now, proposedBy(1, 1)) }, unmet(NotProposing)},
		{"it has just seen a quorum", func(in *instance) { in.follow(clusterOf(1, 1, 2)) }, unmet(QuorumIsSilent)},
		{"it has just given up its cluster", func(in *instance) { in.Abandon(in.now) }, permitted},
		{"its lookup fails", (*instance).failLookup, unmet(ListNamesInstance)},
		{"its list lacks it", func(in *instance) { in.settle(2) }, unmet(ListNamesInstance)},
		{"its address is not its own", func(in *instance) { in.AddressErr = errors.New("a shared name") }, unmet(ListNamesInstance)},
		{"its list has not settled", func(in *instance) { in.answerFor(times.Settle-1, 1) }, unmet(ListHasSettled)},
		{"answerer_is_listed", func(in *instance) { in.from(3) }, unmet(AnswererIsListed, 3)},
		{"another deployment responds", func(in *instance) { in.message(3).ListsYou = false }, permitted},

		{"promise_binds", func(in *instance) {
			in.promise(2, "first")
			in.answerFor(timing.MaxAnswerAge-1, 1)
		}, unmet(PromiseBinds, 2)},
		{"promise_binds/until no cache can lack the process", func(in *instance) {
			in.promise(2, "first")
			in.answerFor(timing.MaxAnswerAge, 1)
		}, permitted},
		{"promise_outlasts", func(in *instance) {
			in.promise(3, "first")
			in.Accept(in.now, proposedBy(1, 2))
			in.settle(1, 2)
		}, unmet(PromiseBinds, 3)},
		{"promise_is_to_process/and binds anew", func(in *instance) {
			in.promise(3, "first")
			in.answerFor(timing.MaxAnswerAge, 1)
			in.promise(3, "second")
		}, unmet(PromiseBinds, 3)},
		{"the former process has promised", func(in *instance) { in.Recent.Add(addr(3), list.Recorded, 0) }, unmet(PromiseBinds, 3)},
		{"a rival has fallen silent", func(in *instance) { in.Recent.Add(addr(3), list.OtherCluster, 0) }, unmet(PromiseBinds, 3)},
	})
}

func TestProcessWithOtherCredentialsIsAnObstacle(t *testing.T) {
	host3HasLeftTheList := func(in *instance) {
		in.answer(1, 2, 3)
		in.settle(1, 2)
		in.PeerAt(addr(3)).HasOtherCredentials = true
	}
	check(t, host3HasLeftTheList, agreementOf, []row[outcome]{
		{"it still refuses", nil, unmet(RefuserIsListed, 3)},
		{"it is listed again", func(in *instance) { in.settle(1, 2, 3) }, permitted},
		{"its address is forgotten", func(in *instance) { in.List.Forget(addr(3)) }, permitted},
		{"a report has arrived, and then the process has ended", func(in *instance) {
			in.from(3)
			in.deliver()
			in.wait(times.Unreachable)
		}, permitted},
		{"the instance knows a member", func(in *instance) {
			in.follow(clusterOf(1, 1, 1, 2))
			in.settle(1, 2)
		}, permitted},
	})
}

func TestKnownMembersAreObstacles(t *testing.T) {
	old := clusterOf(1, 1, 1, 2, 3)
	hasJustJoined := func(in *instance) {
		in.answer(1, 2, 3)
		in.follow(old)
	}
	host3GotAnswer := func(in *instance, hosts ...int) {
		r := voterReport(old, 3)
		r.Sightings = map[uint64]report.Sighting{3: {List: listOf(1, hosts...).Digest}}
		in.Learn(in.now, r)
	}
	check(t, hasJustJoined, agreementOf, []row[outcome]{
		{"all members are listed", func(in *instance) { in.settle(1, 2, 3) }, permitted},
		{"every_voter_counts", func(in *instance) { in.settle(1, 2) }, waitsFor(3)},
		{"every_voter_counts/even if only the log has it", func(in *instance) {
			in.UpdateReplica(in.now, in.StartReplica(1), report.RaftState{Voters: clusterOf(1, 2, 1, 4).Voters()})
			in.settle(1, 2, 3)
		}, waitsFor(4)},
		{"the log of a non-voter may be far behind", func(in *instance) {
			in.UpdateReplica(in.now, in.StartReplica(1), report.RaftState{Voters: clusterOf(1, 2, 4).Voters()})
			in.settle(1, 2, 3)
		}, permitted},
		{"answer_is_later", func(in *instance) { in.answerFor(timing.MaxAnswerAge, 1, 2) }, permitted},
		{"answer_is_later/waiting makes it no later", func(in *instance) {
			in.answerFor(timing.MaxAnswerAge-1, 1, 2)
			in.wait(time.Hour)
		}, waitsFor(3)},
		{"age_is_of_voter", func(in *instance) {
			in.wait(time.Hour)
			c := clusterOf(1, 2, 1, 2, 4)
			c.Members[2].Address = addr(3) // a new process at an address that has long been listed
			in.SetMembers(in.now, c)
			in.settle(1, 2)
		}, waitsFor(3)},
		{"age_is_from_listing", func(in *instance) {
			member := newInstance()
			member.SetAddress(member.now, addr(3))
			member.answerFor(time.Hour, 1, 2)
			member.answer(1, 2, 3)
			member.follow(old)
			member.StartReplica(3)
			in.Learn(in.now, member.report())
			in.settle(1, 2)
		}, waitsFor(3)},
		{"order_is_of_voter/its answer lacked the new address", func(in *instance) {
			host3GotAnswer(in, 1, 2, 3)
			in.settle(1, 2, 4)
		}, permitted},
		{"order_is_of_voter/only this instance's answer lacked it", func(in *instance) {
			host3GotAnswer(in, 1, 2, 3, 4)
			in.settle(1, 2, 4)
		}, waitsFor(3)},
		{"order_is_of_voter/its report was a little late", func(in *instance) {
			in.wait(timing.ReportDelay)
			host3GotAnswer(in, 1, 2, 3)
			in.settle(1, 2, 4)
		}, permitted},
		{"age_is_of_voter/and counts from its restart", func(in *instance) {
			in.wait(timing.ReportDelay + 1)
			host3GotAnswer(in, 1, 2, 3)
			in.answerFor(timing.MaxAnswerAge-1, 1, 2, 4)
		}, waitsFor(3)},
		{"refusal_is_no_proof", func(in *instance) {
			in.settle(1, 2)
			in.PeerAt(addr(3)).Err = syscall.ECONNREFUSED
		}, waitsFor(3)},
		{"needs_no_sighting", func(in *instance) {
			in.SetMembers(in.now, clusterOf(1, 2, 1, 4)) // no answer names host 4
			in.answerFor(timing.MaxAnswerAge, 1)
		}, permitted},
		{"earlier_is_reported", func(in *instance) {
			in.Accept(in.now, proposedBy(2, 2))
			in.settle(1, 2)
		}, waitsFor(3)},
		{"earlier_is_reported/until the accepted cluster runs", func(in *instance) {
			in.Accept(in.now, proposedBy(2, 2))
			in.seeRunning(clusterOf(2, 1, 2))
			in.settle(1, 2)
		}, permitted},
		{"earlier_is_reported/although an adopted cluster runs", func(in *instance) {
			in.follow(clusterOf(2, 1, 2))
			in.settle(1, 2)
		}, waitsFor(3)},
		{"later_is_reported", func(in *instance) {
			in.Accept(in.now, proposedBy(2, 4))
			in.follow(old)
			in.settle(1, 2, 3)
		}, waitsFor(4)},
	})
}

func TestDecideAcceptance(t *testing.T) {
	hasChanged := unmet(ReportIsCompared)
	old := clusterOf(1, 1, 1, 2, 3)
	wasJudged := func(in *instance) {
		in.follow(old)
		in.StartReplica(1)
		in.settle(1, 2, 3)
		judged := in.report()
		in.proposal = &report.Proposal{Cluster: proposedBy(3, 2), Instance: judged.Instance, Revision: judged.Revision}
	}
	// settled lets the obstacles pass that a change causes for a while.
	settled := func(change func(in *instance)) func(*instance) {
		return func(in *instance) {
			change(in)
			in.settle(1, 2, 3)
		}
	}
	rule := func(in *instance) outcome { return outcomeOf(DecideAcceptance(in.State, in.now, in.proposal)) }
	check(t, wasJudged, rule, []row[outcome]{
		{"nothing has changed", settled(func(in *instance) { in.Learn(in.now, voterReport(old, 2)) }), permitted},
		{"it has an obstacle now", func(in *instance) { in.Leaving = true }, unmet(NotLeaving)},
		{"the proposal has no cluster", func(in *instance) { in.proposal.Cluster = nil }, hasChanged},
		{"report_is_compared/process", func(in *instance) { in.proposal.Instance = "its predecessor" }, hasChanged},
		{"report_is_compared/list", settled(func(in *instance) { in.answer(1, 2) }), hasChanged},
		{"report_is_compared/another proposal", settled(func(in *instance) { in.Accept(in.now, proposedBy(2, 3)) }), hasChanged},
		{"report_is_compared/no cluster", func(in *instance) { in.Abandon(in.now) }, hasChanged},
		{"report_is_compared/members", func(in *instance) { in.Learn(in.now, voterReport(clusterOf(1, 2, 1, 2), 2)) }, hasChanged},
		{"report_is_compared/quorum", settled(func(in *instance) { in.seeRunning(old) }), hasChanged},
		{"report_is_compared/replica starts", func(in *instance) { in.StartReplica(4) }, hasChanged},
		{"report_is_compared/replica ends", func(in *instance) { in.EndReplica(in.Replica()) }, hasChanged},
		{"report_is_compared/voters in the log", func(in *instance) {
			in.UpdateReplica(in.now, in.Replica(), report.RaftState{Voters: old.Voters()})
		}, hasChanged},
		{"report_is_compared/address", func(in *instance) { in.SetAddress(in.now, addr(3)) }, hasChanged},
		{"report_is_compared/founder gives up", (*instance).GiveUpFounding, hasChanged},
		{"promise_refuses", func(in *instance) { in.promise(3, "restarted") }, hasChanged},
	})
}

func TestDecideProposal(t *testing.T) {
	c := proposedBy(1, 1)
	hasProposed := func(in *instance) { in.Propose(in.now, c) }
	oneHasRefused := func(in *instance) Verdict { return DecideProposal(in.State, c, false) }
	check(t, hasProposed, oneHasRefused, []row[Verdict]{
		{"all_accept", nil, Verdict{Unmet: AllAccept}},
	})
	allHaveAccepted := func(in *instance) Verdict { return DecideProposal(in.State, c, true) }
	check(t, hasProposed, allHaveAccepted, []row[Verdict]{
		{"nothing has changed", nil, permit()},
		{"it is shutting down", func(in *instance) { in.Leaving = true }, Verdict{Unmet: NotLeaving}},
		{"founder_still_follows/it has adopted a cluster", func(in *instance) { in.follow(clusterOf(2, 1, 2)) }, Verdict{Unmet: FounderStillFollows}},
		{"founder_still_follows/it has given up", (*instance).GiveUpFounding, Verdict{Unmet: FounderStillFollows}},
		{"founder_still_follows/it has proposed again", func(in *instance) { in.Propose(in.now, proposedBy(2, 1)) }, Verdict{Unmet: FounderStillFollows}},
	})
}
