package main

import (
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// The program starts itself once more as a child, and in a test that is the test.
func TestMain(m *testing.M) {
	if os.Getenv(childEnv) != "" {
		os.Exit(serve(os.Stdin, os.Stdout))
	}
	os.Exit(m.Run())
}

// weighedLocks take megabytes, far more than the buffers that come and go between two readings of the heap.
const weighedLocks = 30_000

// tiny is a bench that takes a moment.
func tiny(t *testing.T, systems []string, jobs ...string) *bench {
	p := shortPlan()
	p.limit, p.rounds, p.callers = 5*time.Minute, 1, []int{10} // a busy machine takes longer
	p.turn, p.lone, p.floor = 300*time.Millisecond, 300*time.Millisecond, 20*time.Millisecond
	return &bench{plan: p, systems: systems, jobs: jobs, dir: t.TempDir(), progress: t.Output()}
}

func TestSmoke(t *testing.T) {
	testenv.Exclusive(t)
	b := tiny(t, []string{quorumlockName}, pairsJob, latencyJob, contendedJob, lingerJob, groupsJob)
	b.run(t.Context())
	require.Empty(t, b.missing)
	require.Empty(t, b.rows.invalid)
	require.Empty(t, b.running, "every child is ended")
	for job, value := range map[string]string{
		pairsJob: "pairs_per_s", latencyJob: "p50_ms", contendedJob: "entries_per_handoff", lingerJob: "pairs_per_s", groupsJob: "idle_heap_mb",
	} {
		found := b.rows.of(job)
		require.NotEmpty(t, found, job)
		for _, r := range found {
			require.Positive(t, r.Values[value], "%s of %s", value, job)
			require.Zero(t, r.Values["errors"])
		}
	}
	fs := b.rows.figures()
	require.NotNil(t, figureOf(fs, "p50_leader_vs_floor"))
	require.NotNil(t, figureOf(fs, "handoff_p50_vs_one_caller"))
	require.Nil(t, figureOf(fs, "handoffs_vs_etcd"), "etcd did not take part")
}

func TestServiceSmoke(t *testing.T) {
	t.Parallel()
	b := tiny(t, []string{quorumlockName}, serviceJob)
	b.plan.idle, b.plan.clients, b.plan.moreClients, b.plan.kept = 100*time.Millisecond, 10, 4, 40
	b.plan.rate, b.plan.rates, b.plan.offer, b.plan.death = 200, []float64{200}, 600*time.Millisecond, time.Second
	var err error
	b.built.lean.path, err = os.Executable()
	require.NoError(t, err)
	b.run(t.Context())
	found := b.rows.of(serviceJob)
	if rate, _ := b.rows.value(key{serviceJob, quorumlockName, 10, 40, highestRates}, "sustained_per_s"); rate == 0 {
		require.Len(t, b.missing, 1, "a busy machine sustains no rate, and has none to double")
		require.Len(t, found, 16)
	} else {
		require.Empty(t, b.missing)
		require.NotNil(t, figureOf(b.rows.figures(), "service_overload_vs_peak"))
		require.NotNil(t, figureOf(b.rows.figures(), "service_connect_vs_peak"))
	}
	for _, v := range b.rows.invalid { // so few idle clients cost less than the noise
		require.Contains(t, v.Reason, clientsAtRest)
	}
	done := make(map[string]float64) // how much falls into any one short offer depends on the machine
	for _, r := range found {
		switch {
		case r.Where == clientsAtRest:
			require.Equal(t, float64(r.Callers), r.Values["links"])
			continue
		case r.Where == restAfterMix:
			require.GreaterOrEqual(t, r.Values["descriptors_per_client"], 1.0)
			continue
		case r.Where == firstUse || r.Where == allConnect:
			require.Positive(t, r.Values["all_s"], r.Where)
			require.Zero(t, r.Values["errors"], "%s: %s", r.Where, r.Note)
			continue
		case r.Where == highestRates || strings.HasSuffix(r.Where, overloadedTwice):
			continue
		}
		require.Positive(t, r.Values["p99_ms"], r.Where)
		if strings.HasSuffix(r.Where, undisturbed) {
			require.Zero(t, r.Values["errors"], "%s: %s", r.Where, r.Note)
		}
		if !strings.HasPrefix(r.Where, ofFast) {
			require.Contains(t, r.Values, "done_share", r.Where)
			done[r.System] += r.Values["operations_per_s"]
			require.Zero(t, r.Values["sessions_lost"], r.Where)
		}
	}
	require.Positive(t, done[quorumlockName])
	require.Positive(t, done[tripsName])
	require.NotEmpty(t, b.rows.serviceFigures())
}

// diskDir returns a directory that the program accepts for its data.
func diskDir(t *testing.T) string {
	const disk = "/var/tmp" // which is to outlast a restart
	if kind, ok := fileSystem(disk); !ok || strings.HasPrefix(kind, "unknown") {
		t.Skip("no disk is known here")
	}
	return disk
}

// The program runs on a disk as a rule, with replicas that it compiles.
func TestProgram(t *testing.T) {
	t.Parallel()
	disk := diskDir(t)
	b := tiny(t, []string{quorumlockName}, processesJob)
	b.plan.idle, b.plan.share, b.plan.deaths = 200*time.Millisecond, weighedLocks, 1
	var out strings.Builder
	require.Equal(t, exitOK, b.execute(settings{dir: disk}, &out, t.Output()))
	require.Empty(t, b.missing)
	for _, job := range []string{idleJob, memoryJob, leaderDeathJob, holderDeathJob} {
		require.NotEmpty(t, b.rows.of(job), job)
	}
	for _, r := range b.rows.of(memoryJob) {
		require.Positive(t, r.Values["bytes_per_lock"], r.Where)
	}
	require.Contains(t, out.String(), "Ratios and goals")
}

func TestPeersSmoke(t *testing.T) {
	testenv.Exclusive(t)
	for _, name := range systemNames[1:] {
		t.Run(name, func(t *testing.T) {
			if _, err := exec.LookPath("redis-server"); err != nil && name != etcdName {
				t.Skip("redis-server is not installed: Debian's package redis-server has it")
			}
			b := tiny(t, []string{name}, pairsJob)
			b.run(t.Context())
			require.Empty(t, b.missing)
			require.Positive(t, b.rows.of(pairsJob)[0].Values["pairs_per_s"])
			require.Zero(t, b.rows.of(pairsJob)[0].Values["errors"])
		})
	}
}

func TestAPeerThatCannotStartIsMissing(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	b := tiny(t, []string{rueidisName}, pairsJob)
	b.run(t.Context())
	require.Empty(t, b.rows.list)
	require.Equal(t, []absence{{"", rueidisName, "start: redis-server is not installed"}}, b.missing)
}

func TestAChildThatDiesIsReported(t *testing.T) {
	c, err := startChild("/bin/false", t.TempDir()+"/log")
	if err != nil {
		t.Skip("no /bin/false here")
	}
	defer c.end()
	_, err = c.ask(t.Context(), order{Do: "start"})
	require.Error(t, err)
}

func TestRedisConnectionsSmoke(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("redis-server"); err != nil {
		t.Skip("redis-server is not installed: Debian's package redis-server has it")
	}
	b := tiny(t, []string{rueidisName}, mixJob)
	b.run(t.Context())
	require.Empty(t, b.missing)
	require.Len(t, b.rows.list, 2)
	for _, r := range b.rows.list {
		require.Zero(t, r.Values["errors"], r.Note)
		require.Positive(t, r.Values["p99_ms"])
	}
}

// The parts mostly wait, for example 10 s for a new cluster with Discover, so they overlap whatever -parallel is.
func TestScaleSmoke(t *testing.T) {
	t.Parallel()
	var parts sync.WaitGroup
	for name, part := range map[string]func(*testing.T){"load": loadSmoke, "hold": holdSmoke, "instances": instancesSmoke, "spread": spreadSmoke,
		"spread cost": spreadCostSmoke, "spread load": spreadLoadSmoke, "router": routerSmoke, "cron": cronSmoke, "baseline": baselineSmoke,
		"listing": listingSmoke} {
		parts.Go(func() { t.Run(name, part) })
	}
	parts.Wait()
}

func holdSmoke(t *testing.T) {
	b := tiny(t, []string{quorumlockName}, holdJob, holdManyJob)
	b.plan.clients, b.plan.kept, b.plan.hold, b.plan.warmUp = 4, 43, 100*time.Millisecond, 100*time.Millisecond
	var err error
	b.built.lean.path, err = os.Executable()
	require.NoError(t, err)
	b.run(t.Context())
	require.Empty(t, b.missing)
	require.Empty(t, b.rows.invalid)
	figures := b.rows.figures()
	require.Len(t, b.rows.list, 5)
	for _, r := range b.rows.list {
		if r.Where == ownerLeaves {
			require.Contains(t, r.Values, "locks_lost")
			continue
		}
		require.Equal(t, r.Note != "", r.Values["locks_not_taken"] > 0, "a lock is taken, or the row says why not: %v", r)
		require.Less(t, r.Values["locks_not_taken"], float64(r.Locks), r.Note)
	}
	require.Zero(t, figureOf(figures, "hold_strict_locks_lost").value)
	require.NotNil(t, figureOf(figures, "hold_many_locks_lost"))
	if _, ok := processorTime(); ok {
		require.Positive(t, figureOf(figures, "hold_cpu_vs_strict").value)
	}
}

func instancesSmoke(t *testing.T) {
	b := tiny(t, []string{quorumlockName}, instancesJob)
	b.plan.instanceCallers, b.plan.idle, b.plan.turn, b.plan.lone = []int{3}, 50*time.Millisecond, 50*time.Millisecond, 50*time.Millisecond
	b.plan.instanceWaiters = []int{3}
	want := []string{"handoffs_3_p50_vs_one_caller_follower", "strict_3_vs_peers", "fast_3_vs_peers", "strict_3_slow_fsync_vs_usual", "strict_leader_p50_ms", "fast_follower_p99_ms"}
	if _, err := exec.LookPath("redis-server"); err == nil {
		b.systems, want = append(b.systems, rueidisName), append(want, "strict_3_vs_redis", "fast_3_vs_redis")
	}
	if _, ok := processorTime(); ok {
		want = append(want, "idle_leader_cpu_percent", "idle_follower_cpu_percent")
	}
	b.run(t.Context())
	require.Empty(t, b.missing)
	for _, name := range want {
		f := figureOf(b.rows.figures(), "instances_"+name)
		require.NotNil(t, f, name)
		require.Positive(t, f.value, name)
	}
}

func loadSmoke(t *testing.T) {
	b := tiny(t, []string{quorumlockName}, coldJob, surgeJob, burstJob, zonesJob)
	b.plan.clients, b.plan.surgeClients, b.plan.offer, b.plan.mixOffer, b.plan.recovery = 10, 4, 500*time.Millisecond, 500*time.Millisecond, 200*time.Millisecond
	b.plan.coldRate, b.plan.surgeRates, b.plan.zoneRate = 200, []float64{200}, 100
	b.plan.zoneRounds = 1
	b.plan.burstRate, b.plan.burstCrowds, b.plan.death = 400, 2, 600*time.Millisecond
	var err error
	b.built.lean.path, err = os.Executable()
	require.NoError(t, err)
	b.run(t.Context())
	require.Empty(t, b.missing)
	figures := b.rows.figures()
	for _, name := range []string{"cold_slowest_second_share", "cold_sessions_lost", "surge_6x_vs_peak", "surge_6x_fast_locks_lost", "surge_connect_errors",
		"surge_connect_fast_locks_lost", "cold_strict_p99_vs_warm", "cold_fast_p99_vs_warm", "cold_fast_p99_with_first_second_ms",
		"burst_cold_sessions_lost", "burst_connect_errors", "burst_death_sessions_lost", "burst_priority_sessions_lost"} {
		require.NotNil(t, figureOf(figures, name), name)
	}
	require.GreaterOrEqual(t, figureOf(figures, "zones_p50_leader_quorumlock").value, 1.0, "an acquire crosses the delay")
}
