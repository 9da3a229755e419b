package rules

import (
	"cmp"
	"errors"
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/list"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/state"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/testing/reporttest"
)

var (
	addr         = reporttest.Addr
	addrs        = reporttest.Addrs
	clusterOf    = reporttest.ClusterOf
	proposedBy   = reporttest.ProposedBy
	voterReport  = reporttest.VoterReport
	leaderReport = reporttest.LeaderReport
)

var (
	times     = timing.Derive(&proc.Env{Config: proc.Config{ElectionTimeout: time.Second}})
	errLookup = errors.New("no name server")
)

// listOf returns the list that results from one answer.
func listOf(askedAt time.Duration, hosts ...int) *list.List {
	l := list.New(timing.MaxAnswerAge)
	l.Record(addrs(hosts...), nil, askedAt, times.Settle)
	return l
}

// A row is one case of a table. A name in snake case is that of a rule in a Spin model.
type row[Decision any] struct {
	name   string
	change func(in *instance) // how the case differs from the table's base; may be nil
	want   Decision
}

// check applies a rule to each row, and requires that the rule leaves the state as it is.
func check[Decision any](t *testing.T, base func(*instance), rule func(*instance) Decision, rows []row[Decision]) {
	for _, tt := range rows {
		t.Run(tt.name, func(t *testing.T) {
			build := func() *instance {
				in := newInstance()
				base(in)
				if tt.change != nil {
					tt.change(in)
				}
				in.deliver()
				return in
			}
			in := build()
			require.Equal(t, tt.want, rule(in))
			require.Equal(t, build().State, in.State)
		})
	}
}

// An outcome is the part of a verdict that a table compares.
type outcome struct {
	permits   bool
	unmet     Reason
	addresses []string // of the instances that the verdict is about
}

var permitted = outcome{permits: true}

func unmet(reason Reason, hosts ...int) outcome {
	return outcome{unmet: reason, addresses: addrs(hosts...)}
}

// outcomeOf returns the outcome of v, or of its cause.
func outcomeOf(v Verdict) outcome {
	switch {
	case v.Cause != nil && !v.Permits():
		return outcomeOf(*v.Cause)
	case v.Report != nil:
		return outcome{v.Permits(), v.Unmet, []string{v.Report.Address}}
	}
	return outcome{v.Permits(), v.Unmet, v.Addresses}
}

// An instance is the state of host 1, and the time.
type instance struct {
	*state.State
	now      state.Time
	inbox    map[int]*state.Message // by host; they arrive just before the rule is applied
	proposal *report.Proposal
}

func newInstance() *instance {
	in := &instance{
		State: state.New(state.Config{ID: "this process", Groups: 1, Times: times}),
		now:   state.Time{Uptime: time.Second, Lease: 24 * time.Hour, Wall: time.Unix(1e9, 0)},
		inbox: make(map[int]*state.Message),
	}
	in.SetAddress(in.now, addr(1))
	in.Pause.ServesUntil = math.MaxInt64
	in.Times.StopTime = 0 // that wait would hide a mistake in the other rules of a founding
	return in
}

// report returns the instance's report. The text of its obstacle is the name of the reason.
func (in *instance) report() *report.Report {
	return OwnReport(in.State, in.now, func(v Verdict) string { return string(v.Unmet) })
}

func (in *instance) wait(d time.Duration) {
	in.now.Uptime += d
	in.now.Lease += d
	in.now.Wall = in.now.Wall.Add(d)
}

func (in *instance) answer(hosts ...int) {
	in.RecordAnswer(in.now, addrs(hosts...), nil, in.now.Uptime)
}

func (in *instance) failLookup() { in.RecordAnswer(in.now, nil, errLookup, in.now.Uptime) }

// answerFor gives the same answer at the start and at the end of a period.
func (in *instance) answerFor(d time.Duration, hosts ...int) {
	in.answer(hosts...)
	in.wait(d)
	in.answer(hosts...)
}

func (in *instance) settle(hosts ...int) { in.answerFor(times.Settle, hosts...) }

// seeRunning takes in a report of the leader of c, which the instance follows.
func (in *instance) seeRunning(c *report.Cluster) {
	in.Learn(in.now, leaderReport(c, int(c.Members[len(c.Members)-1].ID)))
}

// follow makes the instance established in c.
func (in *instance) follow(c *report.Cluster) {
	in.Adopt(in.now, c)
	in.seeRunning(c)
}

// found makes the instance the founder of c, in its grace period.
func (in *instance) found(c *report.Cluster) {
	in.Propose(in.now, c)
	in.CompleteFounding()
	in.StartReplica(report.FounderID)
}

// promise makes a promise to a resuming process at host n.
func (in *instance) promise(n int, process string) {
	in.MakePromise(in.now, &report.Report{Instance: process, Address: addr(n), Resuming: true})
}

// message returns the next message from host n. By default, its sender follows no cluster, and has this instance's list.
func (in *instance) message(n int) *state.Message {
	if in.inbox[n] == nil {
		r := &report.Report{Address: addr(n), Groups: 1, Quiet: time.Hour}
		in.inbox[n] = &state.Message{Report: r, ListsYou: true, ListsYourCluster: true}
	}
	return in.inbox[n]
}

// from returns the report in the next message from host n.
func (in *instance) from(n int) *report.Report { return in.message(n).Report }

// leads makes host n report that it leads the running cluster c.
func (in *instance) leads(n int, c *report.Cluster) *report.Report {
	r := in.from(n)
	r.Cluster = c
	r.Replica = leaderReport(c, n).Replica
	return r
}

func (in *instance) deliver() {
	for _, m := range in.inbox {
		m.Report.List = cmp.Or(m.Report.List, in.List.Digest)
		in.Hear(in.now, m)
	}
	clear(in.inbox)
}

// latest returns the latest report that has arrived from host n.
func (in *instance) latest(n int) *report.Report { return in.Peers[addr(n)].Report }
