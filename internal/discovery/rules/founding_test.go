package rules

import (
	"errors"
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/list"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

// waitsFor is the obstacle for an unlisted member at host n.
func waitsFor(n int) string { return fmt.Sprintf("the replicas at [%s] are not listed", addr(n)) }

func TestDecideFounding(t *testing.T) {
	const notItsTurn = "not its turn"
	host2IsSilent := fmt.Sprint("silent: ", addrs(2))
	twoIdleInstances := func(in *instance) {
		in.settle(1, 2)
		in.from(2)
	}
	describe := func(in *instance) string {
		switch v, others := DecideFounding(in.State, in.now); {
		case v.Permits():
			return fmt.Sprint("propose to ", len(others), ": ", others[0].Address)
		case v.Unmet == AllAnswer:
			return fmt.Sprint("silent: ", v.Addresses)
		case v.Unmet == FounderIsDue:
			return notItsTurn
		default:
			return in.explainer().Founding(v)
		}
	}
	check(t, twoIdleInstances, describe, []row[string]{
		{"all agree", nil, "propose to 1: " + addr(2)},
		{"all_answer/it was never heard", func(in *instance) { clear(in.inbox) }, host2IsSilent},
		{"all_answer/its report is too old", func(in *instance) {
			in.deliver()
			in.wait(times.Unreachable)
		}, host2IsSilent},
		{"all_answer/an exchange has failed since", func(in *instance) {
			in.deliver()
			in.Peers[addr(2)].Err = syscall.ECONNREFUSED
		}, host2IsSilent},
		{"lists_agree", func(in *instance) { in.from(2).List = "another" }, "discovery lists differ"},
		{"shared_is_later", func(in *instance) {
			own := addrs(1, 2, 3)
			shared := &report.SharedAnswer{From: addr(2), Addresses: addrs(1, 2), Added: addrs(1), Removed: addrs(3)}
			in.RecordAnswer(in.now, in.List.ChooseLatest(own, []*report.SharedAnswer{shared}, nil, nil), nil, in.now.Uptime)
		}, fmt.Sprint("silent: ", addrs(3))},
		{"reports_are_judged", func(in *instance) { in.from(2).Obstacle = waitsFor(3) }, waitsFor(3)},
		{"the founder has an obstacle", func(in *instance) { in.Leaving = true }, "shutting down"},
		{"a voter has only just become reachable", func(in *instance) { in.leads(2, clusterOf(1, 1, 2)).Replica.Quorum = false }, "1 of 1 voters respond"},
		{"the list is a sample", func(in *instance) {
			for n := 3; n <= 6; n++ {
				in.answer(1, n)
			}
		}, "keeps changing"},
		{"no instance can host a replica", func(in *instance) {
			in.HostAfter = time.Hour
			in.from(2).CannotFound = true
		}, "cannot host a replica"},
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

func obstacleOf(in *instance) string {
	return in.explainer().Founding(DecideAgreement(in.State, in.now))
}

func TestObstacle(t *testing.T) {
	const mayHaveRestarted = "may have restarted"
	check(t, func(in *instance) { in.settle(1, 2) }, obstacleOf, []row[string]{
		{"nothing is wrong", nil, ""},
		{"it is shutting down", func(in *instance) { in.Leaving = true }, "shutting down"},
		{"it is proposing", func(in *instance) { in.Propose(in.now, proposedBy(1, 1)) }, "bootstrapping"},
		{"it has just seen a quorum", func(in *instance) { in.follow(clusterOf(1, 1, 2)) }, "for a leader of its cluster"},
		{"it has just given up its cluster", func(in *instance) { in.Abandon(in.now) }, ""},
		{"its lookup fails", (*instance).failLookup, errLookup.Error()},
		{"its list lacks it", func(in *instance) { in.settle(2) }, "is missing from the discovery list"},
		{"its address is not its own", func(in *instance) { in.AddressErr = errors.New("a shared name") }, "a shared name"},
		{"its list has not settled", func(in *instance) { in.answerFor(times.Settle-1, 1) }, "must stay the same"},
		{"answerer_is_listed", func(in *instance) { in.from(3) }, addr(3) + " is running, but is missing"},
		{"another deployment responds", func(in *instance) { in.message(3).ListsYou = false }, ""},

		{"promise_binds", func(in *instance) {
			in.promise(2, "first")
			in.answerFor(timing.MaxAnswerAge-1, 1)
		}, mayHaveRestarted},
		{"promise_binds/until no cache can lack the process", func(in *instance) {
			in.promise(2, "first")
			in.answerFor(timing.MaxAnswerAge, 1)
		}, ""},
		{"promise_outlasts", func(in *instance) {
			in.promise(3, "first")
			in.Accept(in.now, proposedBy(1, 2))
			in.settle(1, 2)
		}, mayHaveRestarted},
		{"promise_is_to_process/and binds anew", func(in *instance) {
			in.promise(3, "first")
			in.answerFor(timing.MaxAnswerAge, 1)
			in.promise(3, "second")
		}, mayHaveRestarted},
		{"the former process has promised", func(in *instance) { in.Recent.Add(addr(3), list.Recorded, 0) }, mayHaveRestarted},
		{"a rival has fallen silent", func(in *instance) { in.Recent.Add(addr(3), list.OtherCluster, 0) }, mayHaveRestarted},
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
	check(t, hasJustJoined, obstacleOf, []row[string]{
		{"all members are listed", func(in *instance) { in.settle(1, 2, 3) }, ""},
		{"every_voter_counts", func(in *instance) { in.settle(1, 2) }, waitsFor(3)},
		{"every_voter_counts/even if only the log has it", func(in *instance) {
			in.UpdateReplica(in.now, in.StartReplica(1), report.RaftState{Voters: clusterOf(1, 2, 1, 4).Voters()})
			in.settle(1, 2, 3)
		}, waitsFor(4)},
		{"the log of a non-voter may be far behind", func(in *instance) {
			in.UpdateReplica(in.now, in.StartReplica(1), report.RaftState{Voters: clusterOf(1, 2, 4).Voters()})
			in.settle(1, 2, 3)
		}, ""},
		{"answer_is_later", func(in *instance) { in.answerFor(timing.MaxAnswerAge, 1, 2) }, ""},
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
		}, ""},
		{"order_is_of_voter/only this instance's answer lacked it", func(in *instance) {
			host3GotAnswer(in, 1, 2, 3, 4)
			in.settle(1, 2, 4)
		}, waitsFor(3)},
		{"order_is_of_voter/its report was a little late", func(in *instance) {
			in.wait(timing.ReportDelay)
			host3GotAnswer(in, 1, 2, 3)
			in.settle(1, 2, 4)
		}, ""},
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
		}, ""},
		{"earlier_is_reported", func(in *instance) {
			in.Accept(in.now, proposedBy(2, 2))
			in.settle(1, 2)
		}, waitsFor(3)},
		{"earlier_is_reported/until the accepted cluster runs", func(in *instance) {
			in.Accept(in.now, proposedBy(2, 2))
			in.seeRunning(clusterOf(2, 1, 2))
			in.settle(1, 2)
		}, ""},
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

func TestRefusal(t *testing.T) {
	const hasChanged = "has changed since its last report"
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
	check(t, wasJudged, func(in *instance) string {
		return in.explainer().Founding(DecideAcceptance(in.State, in.now, in.proposal))
	}, []row[string]{
		{"nothing has changed", settled(func(in *instance) { in.Learn(in.now, voterReport(old, 2)) }), ""},
		{"it has an obstacle now", func(in *instance) { in.Leaving = true }, "shutting down"},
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
