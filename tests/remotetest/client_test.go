package remotetest

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/hibiken/asynq"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/robfig/cron/v3"
	"github.com/stretchr/testify/require"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/quorumlock/quorumlock"
	asynqlock "github.com/quorumlock/quorumlock/adapters/asynq"
	gocronlock "github.com/quorumlock/quorumlock/adapters/gocron"
	"github.com/quorumlock/quorumlock/adapters/robfigcron"
	"github.com/quorumlock/quorumlock/dashboard"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/internal/testing/redistest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
	"github.com/quorumlock/quorumlock/metrics"
	"github.com/quorumlock/quorumlock/remote"
	"github.com/quorumlock/quorumlock/sessions"
	"github.com/quorumlock/quorumlock/tests/internal/gobuild"
	"github.com/quorumlock/quorumlock/tracing"
)

// patience bounds what a test waits for.
const patience = testenv.Patience

// A service is three replicas that serve clients.
type service struct {
	*locktest.Cluster
	urls []string
}

func newService(t *testing.T) *service {
	s := &service{Cluster: testcluster.Locktest(t, locktest.Config{Replicas: 3})}
	for _, id := range s.Replicas() {
		server := httptest.NewUnstartedServer(remote.NewHandler(s.Node(id), remote.HandlerOptions{}))
		server.Config.Protocols = remote.Protocols()
		server.Start()
		t.Cleanup(server.Close)
		s.urls = append(s.urls, server.URL)
	}
	return s
}

func soon(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	return ctx
}

func (s *service) connect(t *testing.T, owner string, tracer quorumlock.Tracer) *quorumlock.Node {
	client, err := remote.Connect(soon(t), remote.Options{Replicas: s.urls, Owner: owner, Tracer: tracer, SessionTTL: patience})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, client.Shutdown(context.WithoutCancel(t.Context()))) })
	return client
}

func receive[T any](t *testing.T, c <-chan T) (v T) {
	t.Helper()
	select {
	case v = <-c:
	case <-soon(t).Done():
		require.Fail(t, "nothing came")
	}
	return v
}

func TestOnAClient(t *testing.T) {
	t.Parallel()
	s := newService(t)
	for name, test := range map[string]func(*testing.T, *service){
		"election": testElection, "spread": testSpread, "gocron": testGocron, "robfigcron": testRobfigcron, "asynq": testAsynq,
		"spread after resuming": testSpreadAfterResuming,
		"metrics":               testMetrics, "tracing": testTracing, "quorumlock run": testRun,
	} {
		t.Run(name, func(t *testing.T) {
			test(t, s)
		})
	}
}

// Two clients campaign, and a third sees who leads, and then that the other does.
func testElection(t *testing.T, s *service) {
	ctx, cancel := context.WithCancel(soon(t))
	var leaders [2]chan context.CancelFunc
	over := make(chan error, 2)
	for i := range leaders {
		leaders[i] = make(chan context.CancelFunc, 1)
		client := s.connect(t, fmt.Sprint("candidate ", i), nil)
		own, stop := context.WithCancel(ctx)
		go func() {
			over <- election.Run(own, client, "exporter", func(ctx context.Context, _ *election.Term) error {
				leaders[i] <- stop
				<-ctx.Done()
				return nil
			}, election.Value(fmt.Sprint("10.0.0.", i)))
		}()
	}
	seen := make(chan election.Leader, 100)
	watcher := s.connect(t, "watcher", nil)
	watched := make(chan struct{})
	go func() {
		defer close(watched)
		for l, err := range election.Observe(ctx, watcher, "exporter") {
			if err == nil && !l.None() {
				seen <- l
			}
		}
	}()
	first := receive(t, seen)
	require.True(t, sessions.IsClient(first.Replica))
	i := 0
	if first.Value == "10.0.0.1" {
		i = 1
	}
	receive(t, leaders[i])() // it leaves
	require.Equal(t, fmt.Sprint("10.0.0.", 1-i), receive(t, seen).Value)
	receive(t, leaders[1-i])
	cancel()
	for range leaders {
		require.ErrorIs(t, receive(t, over), context.Canceled)
	}
	<-watched
}

// requireClaimed requires that a client has claimed the last run of a job.
func (s *service) requireClaimed(t *testing.T, job string) {
	t.Helper()
	jobs, err := s.Node(1).Jobs(soon(t), job)
	require.NoError(t, err)
	require.Len(t, jobs, 1)
	require.True(t, sessions.IsClient(jobs[0].Replica))
}

func testGocron(t *testing.T, s *service) {
	ran := make(chan struct{}, 100)
	scheduler, err := gocronlock.NewScheduler(s.connect(t, "gocron", nil), gocronlock.Options{})
	require.NoError(t, err)
	_, err = scheduler.NewJob(gocron.CronJob("* * * * * *", true), gocron.NewTask(func() { ran <- struct{}{} }), gocron.WithName("gocron"))
	require.NoError(t, err)
	scheduler.Start()
	receive(t, ran)
	s.requireClaimed(t, "gocron")
	require.NoError(t, scheduler.Shutdown())
}

func testRobfigcron(t *testing.T, s *service) {
	ran := make(chan struct{}, 100)
	c := cron.New()
	robfigcron.Add(c, s.connect(t, "robfigcron", nil), "robfigcron", cron.Every(time.Second), cron.FuncJob(func() { ran <- struct{}{} }), robfigcron.Options{})
	c.Start()
	receive(t, ran)
	s.requireClaimed(t, "robfigcron")
	<-c.Stop().Done()
}

func testAsynq(t *testing.T, s *service) {
	at := asynq.RedisClientOpt{Addr: redistest.Start(t).Address}
	server := asynq.NewServer(at, asynq.Config{Concurrency: 1, LogLevel: asynq.FatalLevel, TaskCheckInterval: 50 * time.Millisecond})
	ran := make(chan struct{}, 100)
	require.NoError(t, server.Start(asynq.HandlerFunc(func(context.Context, *asynq.Task) error {
		ran <- struct{}{}
		return nil
	})))
	t.Cleanup(server.Shutdown)
	scheduler := asynqlock.NewScheduler(s.connect(t, "asynq", nil), at, asynqlock.Options{Scheduler: asynq.SchedulerOpts{LogLevel: asynq.FatalLevel}})
	_, err := scheduler.Register("asynq", "@every 1s", asynq.NewTask("asynq", nil))
	require.NoError(t, err)
	require.NoError(t, scheduler.Start())
	receive(t, ran)
	s.requireClaimed(t, "asynq")
	require.NoError(t, scheduler.Shutdown())
}

// A client exports what it knows, and the replica behind its link counts it.
func testMetrics(t *testing.T, s *service) {
	client := s.connect(t, "metrics", nil)
	number := func(n *quorumlock.Node) func(name string) float64 {
		r := prometheus.NewPedanticRegistry()
		require.NoError(t, r.Register(metrics.New(n)))
		return func(name string) float64 {
			families, err := r.Gather()
			require.NoError(t, err)
			for _, f := range families {
				if m := f.GetMetric()[0]; f.GetName() == "quorumlock_"+name {
					return m.GetGauge().GetValue() + m.GetCounter().GetValue()
				}
			}
			return -1
		}
	}
	replica, own := number(s.Node(client.Status().Link)), number(client)
	h, err := client.Acquire(soon(t), "metrics")
	require.NoError(t, err)
	require.EqualValues(t, 1, own("grants_total"))
	require.EqualValues(t, 1, own("links"))
	require.EqualValues(t, 1, own("ready"))
	require.EqualValues(t, -1, own("applied_index"), "only a replica has it")
	require.Positive(t, own("link_received_bytes_total"))
	require.Positive(t, own("link_sent_bytes_total"))
	require.GreaterOrEqual(t, replica("links"), 1.0)
	require.Positive(t, replica("link_sent_bytes_total"))
	require.NoError(t, h.Release(soon(t)))
	problems, err := testutil.CollectAndLint(metrics.New(client))
	require.NoError(t, err)
	require.Empty(t, problems)
}

func testTracing(t *testing.T, s *service) {
	spans := tracetest.NewInMemoryExporter()
	provider := sdktrace.NewTracerProvider(sdktrace.WithSyncer(spans))
	client := s.connect(t, "tracing", tracing.New(provider))
	h, err := client.Acquire(soon(t), "traced")
	require.NoError(t, err)
	require.NoError(t, h.Release(soon(t)))
	require.Eventually(t, func() bool { return len(spans.GetSpans()) == 2 }, patience, time.Millisecond)
	require.Equal(t, "quorumlock acquire", spans.GetSpans()[0].Name)
	require.Equal(t, "quorumlock hold", spans.GetSpans()[1].Name)
}

// The tool takes a lock through a dashboard that a client serves, and shows the clients.
func testRun(t *testing.T, s *service) {
	tool := filepath.Join(t.TempDir(), "quorumlock")
	require.NoError(t, gobuild.Program{Dir: "../..", Args: []string{"./cmd/quorumlock"}}.Build(tool))
	client := s.connect(t, "front door", nil)
	page := httptest.NewServer(dashboard.New(client, dashboard.Options{MaxHolds: 1,
		Authorize: func(_ *http.Request, a dashboard.Action) error {
			if a.Kind != dashboard.TakeLock {
				return errors.New("only locks")
			}
			return nil
		}}))
	t.Cleanup(page.Close)
	try := func(args ...string) (string, error) {
		c := exec.Command(tool, args...)
		c.Env = []string{"QUORUMLOCK_URL=" + page.URL}
		out, err := c.CombinedOutput()
		return string(out), err
	}
	quorumlock := func(args ...string) string {
		out, err := try(args...)
		require.NoError(t, err, out)
		return out
	}
	require.Regexp(t, `^[1-9]\d*\n$`, quorumlock("run", "nightly", "--", "/bin/sh", "-c", "echo $QUORUMLOCK_TOKEN"))
	_, err := client.Acquire(soon(t), "held by a client")
	require.NoError(t, err)
	require.Regexp(t, `holds +front door +\S+ +client \d+ `, quorumlock("lock", "held by a client"))
	require.Regexp(t, fmt.Sprintf(`front door +%d +%d `, client.Status().ReplicaID, client.Status().Link), quorumlock("clients", "front"))
	require.Regexp(t, `front door +\S+ +client \d+ `, quorumlock("sessions", "front"))
	for command, says := range map[string]string{"status": " ok ", "members": "follower"} {
		require.Eventually(t, func() bool { // a page gives the majority two seconds, which a busy machine may need
			out, err := try(command)
			return err == nil && strings.Contains(out, says)
		}, patience, time.Millisecond, command)
	}
}
