package discovery

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/exchange"
	"github.com/quorumlock/quorumlock/internal/discovery/plan"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/state"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// The subtests in this file are named after the rules of the founding model. Each fails if the code lacks its rule. The
// tables in package rules test the decisions alone. These subtests show that an instance also acts on the decisions.

// rulesWithoutTable are not decided in package rules. They say what a directory must contain, or whom a leader invites.
var rulesWithoutTable = []string{"never_runs_twice", "member_is_listed"}

func TestEachRuleOfTheModelHasATest(t *testing.T) {
	read := func(files ...string) (text string) {
		for _, file := range files {
			content, err := os.ReadFile(file)
			require.NoError(t, err)
			text += string(content)
		}
		return text
	}
	tableFiles, err := filepath.Glob("rules/*_test.go")
	require.NoError(t, err)
	tables := read(tableFiles...)
	for name, file := range map[string]string{"founding": "rules_test.go", "resumption": "resume_test.go"} {
		model := read("../testing/spin/testdata/" + name + ".pml")
		tests := read(file)
		section := regexp.MustCompile(`(?s)/\* Rules.*/\* Assumptions`).FindString(model)
		rules := regexp.MustCompile(`bool (\w+);`).FindAllStringSubmatch(section, -1)
		require.NotEmpty(t, rules)
		for _, rule := range rules {
			if !regexp.MustCompile(`runInBubble\(t, "` + rule[1] + `["/]`).MatchString(tests) {
				t.Errorf("%s has no subtest %s", file, rule[1])
			}
			hasRow := regexp.MustCompile(`\{"` + rule[1] + `["/]`).MatchString(tables)
			if !hasRow && !slices.Contains(rulesWithoutTable, rule[1]) {
				t.Errorf("no table in package rules has a row %s", rule[1])
			}
		}
	}
}

func TestRulesOfTheList(t *testing.T) {
	runInBubble(t, "all_answer", func(t *testing.T, f *fixture) {
		a := f.open(1)
		a.settle(1, 2)
		a.requireWaits("must respond") // not asked
		a.ask(2)
		a.requireWaits("must respond") // refused
		f.open(2).settle(1, 2)
		a.ask(2)
		a.settle(1, 2)
		a.requireWaits("must respond") // its report is too old
		a.ask(2)
		a.requireFounds()
	})
	runInBubble(t, "lists_agree", func(t *testing.T, f *fixture) {
		a, b := f.open(1), f.open(2)
		a.settle(1, 2)
		b.settle(1, 2, 3)
		a.ask(2)
		a.requireWaits("discovery lists differ")
		b.settle(1, 2)
		a.ask(2)
		a.requireFounds()
	})
	runInBubble(t, "shared_is_later", func(t *testing.T, f *fixture) {
		a := f.open(1)
		a.hear(sharing(2, addrs(1, 2, 4), addrs(4), addrs(3)))
		require.Equal(t, addrs(1, 2, 3, 4), a.query(1, 2, 3, 4), "host 3 may be newer than the shared answer")
		require.Equal(t, addrs(1, 2, 4), a.query(1, 2, 3))
	})
	runInBubble(t, "answerer_is_listed", func(t *testing.T, f *fixture) {
		a, b := f.open(1), f.open(2)
		a.settle(1)
		b.answer(1, 2)
		b.ask(1)
		a.requireWaits(NameAt(addr(2)) + " is running, but is missing")
		require.NoError(t, b.Close())
		a.ask(2)
		a.requireFounds()
	})
	runInBubble(t, "the list must settle", func(t *testing.T, f *fixture) {
		a := f.open(1)
		a.answer(1)
		time.Sleep(time.Minute)
		a.requireWaits("must stay the same")
		a.answer(1)
		a.requireFounds()
	})
}

func TestRulesOfKnownClusters(t *testing.T) {
	runInBubble(t, "reports_are_judged", func(t *testing.T, f *fixture) {
		a, b := f.open(1), f.open(2)
		b.follow(leaderReport(clusterOf(1, 1, 3), 3))
		a.settle(1, 2)
		b.settle(1, 2)
		a.ask(2)
		a.requireWaitsFor(3)
		require.ErrorContains(t, b.offer(proposedBy(2, 1), b.report()), addr(3))
	})
	runInBubble(t, "every_voter_counts", func(t *testing.T, f *fixture) {
		a, b := f.open(1), f.open(2)
		a.follow(leaderReport(clusterOf(1, 1, 1, 2, 3), 3))
		a.settle(1, 2)
		b.settle(1, 2)
		a.ask(2)
		a.requireWaitsFor(3) // it is no quorum of these voters, but may be of later ones
	})
	runInBubble(t, "every_voter_counts/even if only the log has it", func(t *testing.T, f *fixture) {
		a := f.open(1)
		leader := leaderReport(clusterOf(1, 1, 1, 2), 2)
		a.follow(leader)
		a.invite(1, leader)
		a.settle(1, 2)
		require.Empty(t, a.report().Obstacle)
		a.setVotersInLog(1, 2, 3)
		require.ErrorContains(t, a.offer(proposedBy(2, 2), a.report()), addr(3))
	})
	runInBubble(t, "earlier_is_reported", func(t *testing.T, f *fixture) {
		a := f.open(1)
		a.follow(leaderReport(clusterOf(1, 1, 2), 2))
		a.settle(1, 2, 3)
		require.NoError(t, a.offer(proposedBy(2, 3), a.report()))
		a.settle(1, 3)
		require.ErrorContains(t, a.offer(proposedBy(3, 3), a.report()), addr(2))
		a.hear(leaderReport(clusterOf(2, 1, 3), 3))
		a.settle(1, 3)
		require.NoError(t, a.offer(proposedBy(3, 3), a.report()))
	})
	runInBubble(t, "later_is_reported", func(t *testing.T, f *fixture) {
		a, delayed := f.open(1), leaderReport(clusterOf(1, 1, 2), 2)
		a.follow(delayed)
		a.settle(1, 2, 3)
		require.NoError(t, a.offer(proposedBy(2, 3), a.report()))
		a.follow(delayed)
		a.settle(1, 2)
		require.ErrorContains(t, a.offer(proposedBy(3, 2), a.report()), addr(3))
	})
	runInBubble(t, "later_is_reported/after an acceptance of an earlier cluster", func(t *testing.T, f *fixture) {
		a := f.open(1)
		a.settle(1, 2, 3)
		require.NoError(t, a.offer(proposedBy(2, 3), a.report()))
		a.settle(1, 2, 3)
		require.NoError(t, a.offer(proposedBy(1, 2), a.report()))
		a.hear(leaderReport(clusterOf(1, 1, 2), 2))
		a.settle(1, 2)
		require.ErrorContains(t, a.offer(proposedBy(3, 2), a.report()), addr(3))
	})
	runInBubble(t, "later_is_reported/however old its members are", func(t *testing.T, f *fixture) {
		a := f.open(1)
		a.settle(1, 2, 3)
		require.NoError(t, a.offer(proposedBy(2, 3), a.report()))
		time.Sleep(timing.MaxAnswerAge)
		a.follow(leaderReport(clusterOf(1, 1, 2), 2))
		a.settle(1, 2)
		// Neither instance lists the other, so only its cluster shows that host 4 is of this deployment.
		a.observe(&exchange.Message{Report: voterReport(clusterOf(2, 1, 3, 4), 4)})
		require.ErrorContains(t, a.offer(proposedBy(3, 2), a.report()), addr(4)+" is running, but is missing")
	})
	runInBubble(t, "a recent quorum forbids a founding", func(t *testing.T, f *fixture) {
		a := f.open(1)
		a.settle(1, 2)
		a.follow(leaderReport(clusterOf(1, 1, 2), 2))
		require.ErrorContains(t, a.offer(proposedBy(2, 2), a.report()), "for a leader of its cluster")
	})
}

func TestRulesOfDepartures(t *testing.T) {
	runInBubble(t, "answer_is_later", func(t *testing.T, f *fixture) {
		a := f.open(1)
		a.follow(leaderReport(clusterOf(1, 1, 2), 2))
		a.settle(1)
		time.Sleep(timing.MaxAnswerAge)
		a.requireWaitsFor(2) // waiting makes the answer no later
		a.answer(1)
		a.requireFounds()
	})
	runInBubble(t, "age_is_of_voter", func(t *testing.T, f *fixture) {
		a := f.open(1)
		a.follow(leaderReport(clusterOf(1, 1, 2, 3), 2))
		time.Sleep(timing.MaxAnswerAge)
		c := clusterOf(1, 2, 2, 3, 4)
		c.Members[2].Address = addr(3) // a new process at an address that has long been listed
		a.follow(leaderReport(c, 2))
		a.settle(1)
		a.requireWaitsFor(3)
	})
	runInBubble(t, "age_is_from_listing", func(t *testing.T, f *fixture) {
		a, b, leader := f.open(1), f.open(2), leaderReport(clusterOf(1, 1, 2, 3), 3)
		b.answer(1, 3)
		time.Sleep(time.Hour)
		b.follow(leader)
		b.invite(2, leader)
		a.follow(leader)
		a.ask(2)
		a.settle(1, 3)
		require.ErrorContains(t, a.offer(proposedBy(2, 3), a.report()), addr(2))
	})
	runInBubble(t, "member_is_listed", func(t *testing.T, f *fixture) {
		a, c := f.open(1), clusterOf(1, 5, 1)
		l := &leadership{in: a.Instance, hosted: &hosted{Replica: &state.Replica{ID: 1, Cluster: c}}}
		a.state.Adopt(a.now(), c)
		candidates := func(listed ...int) plan.InstanceInfos {
			a.answer(listed...)
			a.hear(&report.Report{Address: addr(2), Groups: 1, Cluster: c, Available: true})
			s, ok := l.situation([]raft.Membership{{}}, nil)
			require.True(t, ok)
			return s.Candidates
		}
		require.Empty(t, candidates(1))
		require.Len(t, candidates(1, 2), 1)
	})
	runInBubble(t, "order_is_of_voter", func(t *testing.T, f *fixture) {
		a, voter := f.open(1), leaderReport(clusterOf(1, 1, 2), 2)
		voter.Sightings = map[uint64]report.Sighting{2: {List: listOf(1, 1, 2, 3).Digest}}
		a.follow(voter) // by an answer without host 3, which may have named the voter's predecessor
		a.settle(1, 3)
		require.ErrorContains(t, a.offer(proposedBy(2, 3), a.report()), addr(2))
		voter.Sightings = map[uint64]report.Sighting{2: {Age: a.Uptime(), List: listOf(1, 1, 2).Digest}}
		a.follow(voter)
		a.settle(1, 3)
		require.NoError(t, a.offer(proposedBy(2, 3), a.report()))
	})
	runInBubble(t, "refusal_is_no_proof", func(t *testing.T, f *fixture) {
		a := f.open(1)
		a.follow(leaderReport(clusterOf(1, 1, 2), 2))
		a.settle(1)
		_, err := a.contacts.call(t.Context(), addr(2), exchange.Message{})
		require.ErrorContains(t, err, "refused")
		a.requireWaitsFor(2)
	})
	runInBubble(t, "needs_no_sighting", func(t *testing.T, f *fixture) {
		a := f.open(1)
		a.follow(leaderReport(clusterOf(1, 1, 2, 3), 2))
		time.Sleep(timing.MaxAnswerAge)
		a.hear(leaderReport(clusterOf(1, 2, 2, 3, 4), 2)) // no answer names host 4
		a.settle(1)
		a.requireWaitsFor(4)
		time.Sleep(timing.MaxAnswerAge)
		a.answer(1)
		a.requireFounds()
	})
}

// stalledFounding returns a founder whose proposal awaits the acceptance of host 2 until resume is called.
func stalledFounding(t *testing.T, f *fixture) (founder *testInstance, resume func()) {
	a, b, leader := f.open(1), f.open(2), leaderReport(clusterOf(1, 1, 2, 3), 3)
	b.follow(leader)
	resume = b.invite(2, leader).stallClose(t)
	time.Sleep(timing.MaxAnswerAge)
	a.settle(1, 2)
	b.settle(1, 2)
	a.ask(2)
	require.Empty(t, a.tryFounding())
	require.True(t, b.report().Follows(a.report().Cluster))
	require.Empty(t, a.opened)
	return a, resume
}

func TestRulesOfTheFounder(t *testing.T) {
	runInBubble(t, "all_accept/one is slow", func(t *testing.T, f *fixture) {
		a, resume := stalledFounding(t, f)
		resume()
		require.Equal(t, map[uint64]string{report.FounderID: addr(1)}, a.requireReplica().cfg.Engine.Members)
	})
	for name, fail := range map[string]func(*testInstance){
		"one refuses":   func(in *testInstance) { in.answer(1, 2, 3, 4) },
		"one has ended": func(in *testInstance) { require.NoError(in.t, in.Close()) },
	} {
		runInBubble(t, "all_accept/"+name, func(t *testing.T, f *fixture) {
			a, b, c := f.open(1), f.open(2), f.open(3)
			for _, in := range []*testInstance{a, b, c} {
				in.settle(1, 2, 3)
			}
			a.ask(2, 3)
			fail(c)
			require.Empty(t, a.tryFounding())
			time.Sleep(time.Minute)
			require.True(t, b.report().Follows(a.report().Cluster), "a majority has accepted")
			require.Empty(t, a.opened)
			require.Nil(t, a.report().Replica)
		})
	}
	runInBubble(t, "founder_still_follows/it follows another cluster", func(t *testing.T, f *fixture) {
		a, resume := stalledFounding(t, f)
		a.follow(leaderReport(clusterOf(2, 1, 4), 4))
		resume()
		require.Empty(t, a.opened)
	})
	runInBubble(t, "founder_still_follows/it hears of another cluster", func(t *testing.T, f *fixture) {
		a, resume := stalledFounding(t, f)
		a.hear(leaderReport(clusterOf(2, 1, 4), 4))
		resume()
		require.Empty(t, a.opened)
	})
}

func TestRulesOfAcceptance(t *testing.T) {
	leader := leaderReport(clusterOf(1, 1, 1, 2, 3), 2)
	// Each case changes the instance, and returns its report from before.
	after := func(change func(*testInstance)) func(*testInstance) *report.Report {
		return func(in *testInstance) *report.Report {
			defer change(in)
			return in.report()
		}
	}
	for name, outdate := range map[string]func(*testInstance) *report.Report{
		"list":           after(func(in *testInstance) { in.answer(1, 2, 3, 4) }),
		"cluster":        after(func(in *testInstance) { require.NoError(in.t, in.offer(proposedBy(2, 3), in.report())) }),
		"members":        after(func(in *testInstance) { in.hear(voterReport(clusterOf(1, 2, 2, 3), 3)) }),
		"quorum":         after(func(in *testInstance) { in.hear(leader) }),
		"replica starts": after(func(in *testInstance) { in.invite(1, leader) }),
		"replica stops": func(in *testInstance) *report.Report {
			defer close(in.invite(1, leader).failed)
			return in.report()
		},
		"voters in the log": func(in *testInstance) *report.Report {
			in.invite(1, leader)
			defer in.setVotersInLog(1, 2)
			return in.report()
		},
		"cluster is replaced": after(func(in *testInstance) {
			in.hear(&report.Report{Address: addr(3), Groups: 1, Replaced: leader.Cluster.ID})
		}),
		"address": after(func(in *testInstance) { in.setAddress(addr(3)) }),
		"process": func(in *testInstance) *report.Report {
			return &report.Report{Instance: "its predecessor", Revision: in.report().Revision}
		},
	} {
		runInBubble(t, "report_is_compared/"+name, func(t *testing.T, f *fixture) {
			a, c := f.open(1), proposedBy(3, 2)
			a.follow(leader)
			a.settle(1, 2, 3)
			judged := outdate(a)
			a.settle(1, 2, 3)
			require.ErrorContains(t, a.offer(c, judged), "has changed")
			require.False(t, a.report().Follows(c))
			require.NoError(t, a.offer(c, a.report()))
		})
	}
	runInBubble(t, "report_is_compared/founder gives up", func(t *testing.T, f *fixture) {
		a := f.open(1)
		a.settle(1)
		a.requireFounds().stallClose(t) // the end of the replica would change the report too
		a.settle(1, 2)
		judged := a.report()
		require.Empty(t, judged.Obstacle)
		a.hear(&report.Report{Address: addr(2), Groups: 1, Cluster: judged.Cluster, Rival: addr(3)})
		require.ErrorContains(t, a.offer(proposedBy(2, 2), judged), "has changed")
	})
	runInBubble(t, "accepting_stops", func(t *testing.T, f *fixture) {
		a := f.open(1)
		a.follow(leader)
		r := a.invite(1, leader)
		resume := r.stallClose(t)
		a.settle(1, 2, 3)
		accepted := make(chan error, 1)
		go func() { accepted <- a.offer(proposedBy(2, 2), a.report()) }()
		synctest.Wait()
		require.Empty(t, accepted, "the replica is still running")
		resume()
		require.True(t, r.closed.Load())
		require.NoError(t, <-accepted)
		require.EqualValues(t, 1, a.abandoned.Load(), "the sessions must have ended")
	})
}

func TestRulesOfHosting(t *testing.T) {
	runInBubble(t, "never_runs_twice", func(t *testing.T, f *fixture) {
		dir := t.TempDir()
		run := func() *fakeReplica {
			a := f.open(1, func(cfg *Config) { cfg.Engine.Dir = dir })
			a.settle(1)
			r := a.requireFounds()
			require.NoError(t, a.Close())
			require.DirExists(t, r.cfg.Engine.Dir)
			return r
		}
		first, second := run(), run()
		require.Empty(t, second.inherited)
		require.NotEqual(t, first.cfg.Engine.Cluster, second.cfg.Engine.Cluster, "their replicas must reject each other")
	})
	runInBubble(t, "never_runs_twice/after an invitation", func(t *testing.T, f *fixture) {
		a := f.open(1)
		leader := leaderReport(clusterOf(1, 1, 1, 2), 2)
		a.follow(leader)
		first := a.invite(1, leader)
		close(first.failed)
		time.Sleep(a.times.MaxHostBackoff)
		require.DirExists(t, first.cfg.Engine.Dir)

		c := clusterOf(1, 2, 2, 3)
		c.Members[1].Address = addr(1)
		leader = leaderReport(c, 2)
		a.hear(leader)
		require.Empty(t, a.invite(3, leader).inherited)
	})
}
