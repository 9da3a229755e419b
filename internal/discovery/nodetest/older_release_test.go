package discovery_test

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/discovery/exchange"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// An earlierInstance stands in for an instance of afb84e41 or d59d7776. Its hello names no revision, and it ignores a
// report without an address, as they do.
type earlierInstance struct {
	*testcluster.Node
	transport *peer.Transport
	listedFor time.Duration // 0 before d59d7776

	mu    sync.Mutex
	heard []exchange.Message
}

func startEarlier(t *testing.T, d *testcluster.Cluster, listedFor time.Duration) *earlierInstance {
	e := &earlierInstance{Node: d.Schedule(), listedFor: listedFor}
	listener, err := e.Host.Listen(e.Address)
	require.NoError(t, err)
	e.transport = peer.New(peer.Config{
		Self:     peer.Identity{Cluster: "quorumlock", ElectionTimeout: time.Second},
		Listener: listener, Network: peer.Network{Dial: e.Host.Dial}, Logger: testenv.Logger(t),
		InstanceStream: func(s *peer.Stream) {
			for m, err := exchange.ReceiveRequest(s); err == nil; m, err = exchange.ReceiveRequest(s) {
				e.hear(m)
				_ = exchange.Send(s, e.message()) // after a failure, the next receive fails too
			}
		},
	})
	e.transport.Open()
	t.Cleanup(e.stop)
	return e
}

func (e *earlierInstance) stop() { _ = e.transport.Close() }

func (e *earlierInstance) message() exchange.Message {
	return exchange.Message{ListsYou: true, Report: &report.Report{Instance: "earlier", Address: e.Address, Groups: 1, ListedFor: e.listedFor}}
}

func (e *earlierInstance) hear(m exchange.Message) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if m.Report != nil && m.Report.Address != "" {
		e.heard = append(e.heard, m)
	}
}

func (e *earlierInstance) messages() []exchange.Message {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Clone(e.heard)
}

// call sends a request as a leader or a founder would.
func (e *earlierInstance) call(ctx context.Context, to *testcluster.Node, request exchange.Message) exchange.Message {
	t := e.Cluster.T
	s, err := e.transport.DialInstance(ctx, to.Address)
	require.NoError(t, err)
	defer s.Close()
	response, err := exchange.RoundTrip(s, request)
	require.NoError(t, err)
	e.hear(response)
	return response
}

// requireRefused checks that an older instance can neither found a cluster with those that it has heard from, nor follow
// their cluster, nor take them for absent. Every release obeys these fields.
func (e *earlierInstance) requireRefused() {
	t := e.Cluster.T
	require.NotEmpty(t, e.messages())
	for _, m := range e.messages() {
		require.Contains(t, m.Report.Obstacle, errs.UpgradeStep)
		require.Nil(t, m.Report.Replica)
		require.False(t, m.Report.Available)
		require.Nil(t, m.Proposal)
		require.Nil(t, m.Invitation)
	}
}

func unlist(d *testcluster.Cluster, address string) {
	d.List.Change(func(list []string) []string {
		return slices.DeleteFunc(list, func(listed string) bool { return listed == address })
	})
}

func requireNoCluster(in *testcluster.Node, period time.Duration) {
	t := in.Cluster.T
	t.Helper()
	require.Error(t, in.Ready(testenv.Within(t, period)), "it grants locks beside the older release")
}

func TestNoClusterIsFoundedBesideAnOlderRelease(t *testing.T) {
	const problem, step = " runs a release before d59d7776", "Update all processes to d59d7776 first"
	run := func(name string, test func(*testing.T, *testcluster.Cluster, *earlierInstance)) {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := testcluster.New(t, testcluster.Discover(0))
				older := startEarlier(t, d, 0 /* listedFor */)
				test(t, d, older)
				older.requireRefused()
			})
		})
	}

	run("that is listed", func(t *testing.T, d *testcluster.Cluster, older *earlierInstance) {
		in := d.Add(1)[0]
		body := requireProbeFails(in, probeWait) // or the rollout would stop the older instances
		require.Contains(t, body, older.Address+problem)
		require.Contains(t, body, step)
		require.Empty(t, in.Status().Voters)

		older.stop()
		d.Delete(older.Node)
		requireNoCluster(in, timing.MaxAnswerAge-2*time.Second) // a cached answer may hide its successors
		require.NoError(t, in.Ready(testenv.Within(t, foundingTime)))
		require.NotContains(t, in.Warnings(), problem)
	})
	run("that the list has dropped", func(t *testing.T, d *testcluster.Cluster, older *earlierInstance) {
		testenv.SkipSlow(t)
		in := d.Add(1)[0]
		in.AwaitSummary(quorumlock.HealthNoMajority, problem)
		unlist(d, older.Address)
		requireNoCluster(in, timing.OutageMemory+2*time.Minute)
	})
	run("that was never listed, and calls during the grace period", func(t *testing.T, d *testcluster.Cluster, older *earlierInstance) {
		d.Configure = testcluster.WithGrace
		unlist(d, older.Address)
		in := d.Add(1)[0]
		testenv.Eventually(t, "the instance has founded a cluster", func() bool { return len(in.Status().Voters) > 0 })
		for range 2 * timing.MaxAnswerAge / time.Second {
			older.call(t.Context(), in, older.message())
			requireNoCluster(in, time.Second)
		}
		require.Contains(t, in.Warnings(), older.Address+problem)
	})
	run("that proposes a cluster", func(t *testing.T, d *testcluster.Cluster, older *earlierInstance) {
		in := d.Add(1)[0]
		in.AwaitSummary(quorumlock.HealthNoMajority, problem)
		request := older.message()
		judged := older.call(t.Context(), in, request).Report
		proposed := &report.Cluster{ID: "older", Members: []report.Member{{ID: report.FounderID, Address: older.Address, Voting: true}}}
		request.Proposal = &report.Proposal{Cluster: proposed, Instance: judged.Instance, Revision: judged.Revision}
		require.Contains(t, older.call(t.Context(), in, request).Refusal, errs.UpgradeStep)
		require.Empty(t, in.Status().Voters)
	})
}

// A rollback may go too far.
func TestRunningClusterRefusesAnOlderRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(1)).Up()
		in := d.Running()[0]
		hold := in.Hold("job")
		older := startEarlier(t, d, 0 /* listedFor */)
		testenv.Eventually(t, "the leader has called", func() bool { return len(older.messages()) >= 3 })
		older.requireRefused()
		require.True(t, older.messages()[0].ListsYou, "so that it founds no cluster even by a list that lacks this instance")
		require.Contains(t, in.Warnings(), older.Address+" runs a release before d59d7776")
		require.NoError(t, hold.Validate(testenv.Within(t, time.Second)))
	})
}

func TestLastReleaseIsNotRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(1)).Up()
		in := d.Running()[0]
		last := startEarlier(t, d, time.Second /* listedFor */)
		testenv.Eventually(t, "the leader has called", func() bool { return len(last.messages()) > 0 })
		last.call(t.Context(), in, last.message())
		for _, m := range last.messages() {
			require.True(t, m.Report.Running())
			// Release d59d7776 takes an instance that omits one of these for an older one.
			require.NotZero(t, m.Report.Clock)
			require.NotZero(t, m.Report.Age)
			require.NotZero(t, m.Report.ListedFor)
		}
		require.NotContains(t, in.Warnings(), "d59d7776")
	})
}
