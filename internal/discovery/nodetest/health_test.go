package discovery_test

import (
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func diagnose(in *testcluster.Node) health.Report {
	_, r := door.Diagnose(in.Node)
	return r
}

func TestHealthThroughAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, log := testcluster.New(t, testcluster.Discover(0)), new(testenv.Lines)
		for i := range 3 {
			in := d.Schedule()
			in.Options.Host, in.Options.Logger = fmt.Sprint("web-", i), slog.New(slog.NewTextHandler(log, nil))
			in.Start()
		}
		d.AwaitHealthy(time.Minute)
		survivor, lost := d.Roles()
		survivor.Hold("fast/a")
		d.Crash(lost[0])
		name := fmt.Sprintf("%s (%s)", lost[0].Options.Host, lost[0].Address)
		survivor.AwaitSummary(quorumlock.HealthCritical, name+" unreachable")
		d.Crash(lost[1])

		added := d.Add(1)[0]
		require.Equal(t, quorumlock.HealthStarting, diagnose(added).Level)
		for _, in := range []*testcluster.Node{added, survivor} {
			in.AwaitSummary(quorumlock.HealthNoMajority, "must respond")
			require.Contains(t, diagnose(in).NextStep(), "Restart instances that have crashed")
		}
		for _, lock := range []string{"a", "fast/a"} {
			_, err := survivor.Acquire(testenv.Within(t, 3*time.Second), lock)
			require.ErrorContains(t, err, "must respond", lock)
		}

		d.Delete(lost...)
		survivor.AwaitSummary(quorumlock.HealthStarting, "a new cluster grants no locks")
		added.AwaitSummary(quorumlock.HealthStarting, "a new cluster grants no locks")
		for end := time.Now().Add(quorumlock.DefaultSessionTTL + 5*time.Second); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
			for _, in := range d.Running() {
				_, body := pollProbe(in, 0)
				require.NotContains(t, body, "no majority")
			}
		}
		requireProbePasses(survivor, 0)

		require.Contains(t, log.String(), fmt.Sprintf("instance=%q", name))
		require.Regexp(t, `voter added" instance="web-`, log.String())
		require.Contains(t, log.String(), "nothing can be locked")
		require.NotRegexp(t, `AddReplica|Options.Contacts|Restore a backup|locked" replica=`, log.String(), "that is for those who manage replicas")
	})
}

func TestInstancesThatWereNeverReadyLogTheNextStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, logs := testcluster.New(t, testcluster.Discover(2)), new([2]testenv.Lines)
		for i, in := range d.Nodes {
			in.Options.Groups, in.Options.Logger = 1+i, logs[i].Logger()
			in.Start()
		}
		time.Sleep(15 * time.Second)
		for i, in := range d.Nodes {
			require.Equal(t, health.Mismatch, diagnose(in).Cause)
			require.Contains(t, logs[i].String(), `next_step="Give all instances the same Options.Groups`)
		}
	})
}

// The founder is the lowest address, and only the founder calls every instance.
func TestEverySurvivorNamesTheSilentInstancesFirst(t *testing.T) {
	for _, position := range []int{0, 2} {
		synctest.Test(t, func(t *testing.T) {
			d := testcluster.New(t, testcluster.Discover(3), func(o *quorumlock.Options) { o.Host = "web" }).Up()
			survivor := d.Nodes[position]
			lost := d.Except(survivor)
			d.Crash(lost...)
			problem := fmt.Sprintf("web (%s) and web (%s) do not respond. ", lost[0].Address, lost[1].Address)
			survivor.AwaitSummary(quorumlock.HealthNoMajority, problem)
			_, err := survivor.Acquire(testenv.Within(t, 3*time.Second), "a")
			require.ErrorContains(t, err, "quorumlock: no quorum: "+problem)
			_, body := pollProbe(survivor, 0)
			require.Contains(t, body, "no majority: "+problem+"Next step: Restart instances")
			require.NotContains(t, body, "majority of the voters", "a restarted replica may not resume")
		})
	}
}

func TestFirstInstanceWithJoinSuspectsNoElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		in := testcluster.New(t, testcluster.Discover(0), func(o *quorumlock.Options) { o.Join = true }).Add(1)[0]
		in.AwaitSummary(quorumlock.HealthStarting, "no running cluster has responded yet")
		in.AwaitSummary(quorumlock.HealthNoMajority, "Join is set")
		require.Contains(t, diagnose(in).NextStep(), "start one instance without Join")
	})
}

func TestInstanceThatRejectsHidesNoSilentInstance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(0))
		first, misnamed, dead := d.Schedule(), d.Schedule(), d.Schedule()
		d.Start(first)
		d.Configure = func(o *quorumlock.Options) { o.Cluster = "other" }
		d.Start(misnamed)

		first.AwaitSummary(quorumlock.HealthNoMajority, misnamed.Address+" responds with an error")
		require.Contains(t, first.Status().Health.Summary, dead.Address+" does not respond")
		require.Contains(t, first.Status().Health.Summary, `Options.Cluster is "other" at the refusing instance`)
		require.Contains(t, diagnose(first).NextStep(), "the same Options.Cluster")
		require.Contains(t, diagnose(first).NextStep(), "Never force-delete a pod")
	})
}
