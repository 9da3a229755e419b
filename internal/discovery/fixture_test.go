package discovery

import (
	"fmt"
	"log/slog"
	"math"
	"net/netip"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/exchange"
	"github.com/quorumlock/quorumlock/internal/discovery/list"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
	"github.com/quorumlock/quorumlock/internal/engine/datadir"
	"github.com/quorumlock/quorumlock/internal/engine/replica"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/testing/reporttest"
	"github.com/quorumlock/quorumlock/internal/testing/simnet"
)

var (
	addr         = reporttest.Addr
	addrs        = reporttest.Addrs
	clusterOf    = reporttest.ClusterOf
	proposedBy   = reporttest.ProposedBy
	voterReport  = reporttest.VoterReport
	leaderReport = reporttest.LeaderReport
)

// listOf returns the list that results from one answer.
func listOf(askedAt time.Duration, hosts ...int) *list.List {
	l := list.New(timing.MaxAnswerAge)
	l.Record(addrs(hosts...), nil, askedAt, 2*time.Second)
	return l
}

// A fixture is a simulated network with hosts 1 to 9. A host without an instance refuses connections.
type fixture struct {
	t     *testing.T
	hosts map[int]*simnet.Host
}

// runInBubble runs a subtest on simulated time.
func runInBubble(t *testing.T, name string, test func(*testing.T, *fixture)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			f, network := &fixture{t, make(map[int]*simnet.Host)}, simnet.New(simnet.Config{})
			for n := 1; n <= 9; n++ {
				f.hosts[n] = network.NewHost("")
				f.hosts[n].Take(netip.MustParseAddrPort(addr(n)).Addr())
			}
			test(t, f)
		})
	})
}

// A testInstance answers other instances, but runs no loops: the test takes their steps in the order that it needs.
type testInstance struct {
	*Instance
	t         *testing.T
	opened    chan *fakeReplica // the replicas that it has started, until the test takes them
	abandoned atomic.Int32      // how often it has ended the program's sessions
}

// open opens an instance on host n.
func (f *fixture) open(n int, options ...func(*Config)) *testInstance {
	in := &testInstance{t: f.t, opened: make(chan *fakeReplica, 8)}
	cfg := Config{
		Process:     proc.Config{Cluster: "test", ElectionTimeout: time.Second, Clock: clock.New(), Log: slog.New(slog.DiscardHandler)},
		Grace:       10 * time.Second,
		Engine:      replica.Config{Cluster: "test", Address: addr(n), Listen: ":7000", Dir: f.t.TempDir(), Groups: 1},
		OpenReplica: in.openReplica,
		Client:      Client{OnClusterAbandoned: func() { in.abandoned.Add(1) }},
	}
	cfg.Engine.NetListen, cfg.Engine.Dial, cfg.Engine.Lookup = f.hosts[n].Listen, f.hosts[n].Dial, f.hosts[n].Lookup
	start := time.Now()
	cfg.Process.LeaseClock = func() time.Duration { return time.Since(start) }
	for _, option := range options {
		option(&cfg)
	}
	var err error
	in.Instance, err = New(cfg)
	require.NoError(f.t, err)
	in.serveUntil(math.MaxInt64) // no loop extends it
	in.state.Times.StopTime = 0  // that wait would hide a mistake in the other rules of a founding
	f.t.Cleanup(func() { require.NoError(f.t, in.Close()) })
	return in
}

// serveUntil sets the time on the lease clock until which the hosted replica may serve.
func (in *testInstance) serveUntil(end time.Duration) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.state.Pause.ServesUntil = end
	in.servesUntil.Store(int64(end))
}

// answer gives the instance an answer of Discover.
func (in *testInstance) answer(hosts ...int) { in.recordAnswer(addrs(hosts...), nil, in.Uptime()) }

// settle repeats an answer after long enough for the list to settle, and for earlier reports to expire.
func (in *testInstance) settle(hosts ...int) {
	in.answer(hosts...)
	time.Sleep(in.silenceLimit())
	in.answer(hosts...)
}

// ask exchanges reports with each host.
func (in *testInstance) ask(hosts ...int) {
	for _, address := range addrs(hosts...) {
		_, _ = in.contacts.call(in.Ctx, address, exchange.Message{}) // the instance records a failure
	}
}

// hear delivers a report whose sender lists the instance.
func (in *testInstance) hear(r *report.Report) {
	in.observe(&exchange.Message{Report: r, ListsYou: true, ListsYourCluster: true})
	synctest.Wait()
}

func (in *testInstance) report() *report.Report { return in.withReport(exchange.Message{}, "").Report }

// follow has the instance adopt the cluster of a leader, by a list of itself and all members.
func (in *testInstance) follow(leader *report.Report) {
	in.t.Helper()
	listed := []string{in.report().Address}
	for _, m := range leader.Cluster.Members {
		listed = append(listed, m.Address)
	}
	slices.Sort(listed)
	in.recordAnswer(slices.Compact(listed), nil, in.Uptime())
	leader.List = in.report().List
	in.hear(leader)
	require.True(in.t, in.report().Follows(leader.Cluster))
}

// invite has the instance host a replica of the cluster that it follows.
func (in *testInstance) invite(id uint64, leader *report.Report) *fakeReplica {
	in.t.Helper()
	require.NoError(in.t, in.acceptInvitation(&exchange.Invitation{Replica: id}, leader))
	return in.requireReplica()
}

// setVotersInLog has the hosted replica report voters that no leader has announced, until its next poll.
func (in *testInstance) setVotersInLog(hosts ...int) {
	synctest.Wait() // a poll may be due at this moment
	in.mu.Lock()
	h := in.hosted
	in.mu.Unlock()
	in.updateState(h, report.RaftState{Voters: clusterOf(1, 1, hosts...).Voters()}, nil /* led */)
}

// offer proposes c to the instance, as a founder that has judged the given report of it.
func (in *testInstance) offer(c *report.Cluster, judged *report.Report) error {
	ctx, cancel := in.Clock.WithTimeout(in.Ctx, in.times.Stuck)
	defer cancel()
	_, err := in.accept(ctx, &report.Proposal{Cluster: c, Instance: judged.Instance, Revision: judged.Revision})
	return err
}

// tryFounding returns why the instance proposes no cluster, or "" if it does.
func (in *testInstance) tryFounding() string {
	in.mu.Lock()
	in.maybeFoundLocked()
	in.mu.Unlock()
	synctest.Wait()
	return in.report().Waiting
}

func (in *testInstance) requireWaits(reason string) {
	in.t.Helper()
	require.Contains(in.t, in.tryFounding(), reason)
	require.Empty(in.t, in.opened)
}

// requireWaitsFor requires that the unlisted member at host n prevents a founding.
func (in *testInstance) requireWaitsFor(n int) {
	in.t.Helper()
	in.requireWaits(fmt.Sprintf("the replicas at [%s] are not listed", in.names.Of(addr(n))))
}

func (in *testInstance) requireFounds() *fakeReplica {
	in.t.Helper()
	require.Empty(in.t, in.tryFounding())
	return in.requireReplica()
}

func (in *testInstance) requireReplica() *fakeReplica {
	in.t.Helper()
	synctest.Wait()
	require.Len(in.t, in.opened, 1, "replicas started")
	return <-in.opened
}

// A fakeReplica never has a quorum. It leaves a file in its directory.
type fakeReplica struct {
	Replica
	cfg       ReplicaConfig
	inherited []os.DirEntry // what its directory had at its start
	failed    chan struct{}
	mayClose  sync.WaitGroup
	closed    atomic.Bool
}

func (in *testInstance) openReplica(cfg ReplicaConfig) (Replica, error) {
	r := &fakeReplica{cfg: cfg, failed: make(chan struct{})}
	r.inherited, _ = os.ReadDir(cfg.Engine.Dir) // it need not exist
	manifest, engine := datadir.Paths(cfg.Engine.Dir)
	if err := os.MkdirAll(engine, 0o700); err != nil {
		return nil, err
	}
	if len(r.inherited) == 0 {
		require.NoError(in.t, os.WriteFile(datadir.FlagPath(cfg.Engine.Dir), nil, 0o600))
	}
	in.opened <- r
	return r, os.WriteFile(manifest, nil, 0o600)
}

// stallClose blocks Close until resume is called, as a slow disk does.
func (r *fakeReplica) stallClose(t *testing.T) (resume func()) {
	r.mayClose.Add(1)
	resume = sync.OnceFunc(func() { r.mayClose.Done(); synctest.Wait() })
	t.Cleanup(resume)
	return resume
}

func (r *fakeReplica) ClientNumbers() map[string]uint64 { return nil }
func (r *fakeReplica) RaftState() report.RaftState      { return report.RaftState{} }
func (r *fakeReplica) Stopped() <-chan struct{}         { return r.failed }

func (r *fakeReplica) Err() error {
	if proc.IsClosed(r.failed) {
		return os.ErrClosed
	}
	return nil
}

func (r *fakeReplica) Close() error {
	r.mayClose.Wait()
	r.closed.Store(true)
	return nil
}
