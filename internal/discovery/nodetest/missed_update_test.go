package discovery_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/app"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A change has the credentials before its two updates, between them and after them.
type change struct {
	before, between, after configuration
	says                   string // part of the probe's answer if a host has missed the first update
}

// changes returns each change that takes two updates. withTLS gives a process a certificate.
func changes(withTLS configuration) map[string]change {
	a, b := withSecrets(secretA), withSecrets(secretB)
	return map[string]change{
		"rotation":               {a, withSecrets(secretA, secretB), b, "has none of the secrets"},
		"secret on":              {nil, together(a, allowPlaintext), a, "Options.Secrets is set here, but not at"},
		"secret off":             {a, together(a, allowPlaintext), nil, "Options.Secrets is set at"},
		"certificates on":        {nil, together(withTLS, allowPlaintext), withTLS, "Options.TLS is set here, but not at"},
		"certificates off":       {withTLS, together(withTLS, allowPlaintext), nil, "Options.TLS is set at"},
		"secret to certificates": {a, together(a, withTLS), withTLS, "Options.Secrets is set at"},
		"certificates to secret": {withTLS, together(a, withTLS), a, "has none of the secrets"},
	}
}

// restartInPlace restarts a node on its host, with the cluster's current options.
func restartInPlace(n *testcluster.Node) *testcluster.Node {
	require.NoError(n.Cluster.T, n.Shutdown(testenv.Within(n.Cluster.T, time.Minute)))
	n.Stop()
	return n.Start()
}

// holdEverywhere takes a strict lock, and enough fast locks to use each slot.
func holdEverywhere(n *testcluster.Node) (requireHeld func()) {
	holds := []*quorumlock.Hold{n.Hold(n.Name)}
	for i := range 4 * shard.Slots {
		holds = append(holds, n.Hold(fmt.Sprint("fast/", n.Name, "/", i)))
	}
	return func() {
		n.Cluster.T.Helper()
		for _, hold := range holds {
			require.NoError(n.Cluster.T, hold.Err(), hold.Name())
		}
	}
}

// playMissedUpdate leaves a node out of the first update. The second must stop at once, and go on once that node has
// been updated. next returns the successor of a node. Nobody probes during the pause.
func playMissedUpdate(d *testcluster.Cluster, c change, missed *testcluster.Node, next func(*testcluster.Node) *testcluster.Node, pause time.Duration) {
	requireHeld := holdEverywhere(missed)
	d.Configure = c.between
	for _, old := range d.Except(missed) {
		successor := next(old)
		requireProbePasses(successor, time.Minute)
		if successor != old {
			d.Terminate(old)
		}
	}
	d.Settle()

	d.Configure = c.after
	first := next(d.Except(missed)[0])
	body := requireProbeFails(first, 10*time.Second)
	require.Contains(d.T, body, missed.Address)
	time.Sleep(pause)
	body = requireProbeFails(first, 5*time.Second)
	require.Contains(d.T, body, missed.Address)
	require.Contains(d.T, first.Warnings(), c.says)
	requireHeld()

	d.Configure = c.between
	requireProbePasses(restartInPlace(missed), time.Minute)
	requireProbePasses(first, time.Minute)
}

func TestSecondUpdateStopsAtAHostThatMissedTheFirst(t *testing.T) {
	testenv.SkipSlow(t)
	for name, deployment := range map[string]testcluster.Deployment{
		"Members": testcluster.Members(3), "Peers": testcluster.Peers(3), "Discover": testcluster.Discover(3),
	} {
		for kind := range changes(nil) {
			t.Run(name+"/"+kind, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					withTLS := testcluster.TLSByHost(t, testcluster.NewCA(t, "replicas"))
					if name == "Discover" {
						withTLS = withNewAuthority(t)
					}
					c := changes(withTLS)[kind]
					d := testcluster.New(t, deployment)
					d.Configure = c.before
					playMissedUpdate(d, c, d.Up().Settle().Nodes[2], restartInPlace, 0 /* pause */)
				})
			})
		}
	}
}

// The host's role depends on its position: it ends up as the leader, a follower, or an instance without a replica.
func TestSecondUpdateStopsWhateverTheRoleOfTheHost(t *testing.T) {
	testenv.SkipSlow(t)
	for name, c := range map[string]struct {
		deployment testcluster.Deployment
		size       int
		next       func(*testcluster.Node) *testcluster.Node
	}{
		"Members":             {testcluster.Members(5), 5, restartInPlace},
		"Peers":               {testcluster.Peers(5), 5, restartInPlace},
		"Discover, in place":  {testcluster.Discover(7), 7, restartInPlace},
		"Discover, with pods": {testcluster.Discover(7), 7, replace},
	} {
		for _, missed := range []int{0, c.size - 1} {
			t.Run(fmt.Sprint(name, "/", missed), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					rotation := changes(nil)["rotation"]
					d := testcluster.New(t, c.deployment)
					d.Configure = rotation.before
					const untilSlotsMove = 130 * time.Second // a newcomer's minute, and two rounds of rebalancing
					playMissedUpdate(d, rotation, d.Up().Settle().Nodes[missed], c.next, untilSlotsMove)
				})
			})
		}
	}
}

// The leader accepts both, so the new instance becomes a voter beside the host.
func TestInstanceThatStopsAnUpdateTakesNoSlot(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(3))
		d.Configure = withSecrets(secretA, secretB)
		d.Up()
		d.Configure = withSecrets(secretA)
		missed := d.Add(1)[0]
		requireProbePasses(missed, time.Minute)
		requireHeld := holdEverywhere(missed)

		d.Configure = withSecrets(secretB)
		first := d.Add(1)[0]
		require.Contains(t, requireProbeFails(first, 3*time.Minute), missed.Address)
		require.Contains(t, d.Voters(), first)
		require.Zero(t, first.Stats().SlotsOwned)
		requireHeld()
	})
}

// Only the leader hears from an instance without a replica, and no replica dials it.
func TestProbeNamesAnInstanceWithoutAReplica(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(5))
		d.Configure = withSecrets(secretA, secretB)
		d.Up().Settle()
		d.Configure = withSecrets(secretA)
		missed := d.Add(1)[0]
		requireProbePasses(missed, time.Minute)
		require.True(t, missed.Status().Client)

		d.Configure = withSecrets(secretB)
		first := d.Add(1)[0]
		require.Contains(t, requireProbeFails(first, probeWait), missed.Address+") has none of the secrets")
		requireProbePasses(missed, 0)
		d.Terminate(missed)
		requireProbePasses(first, 5*time.Second)
	})
}

// The cluster is between the two updates of a rotation, so a new process does look for a peer that refuses it.
func TestProcessesOutsideTheClusterStopNoUpdate(t *testing.T) {
	testenv.SkipSlow(t)
	both := withSecrets(secretA, secretB)
	wrong := withSecrets("Zm9yIHRlc3RzIG9ubHk6IGEgd3Jvbmcgc2VjcmV0ISE=")
	for name, deployment := range map[string]testcluster.Deployment{
		"Members": testcluster.Members(5), "Peers": testcluster.Peers(5), "Discover": testcluster.Discover(5),
	} {
		for fault, apply := range map[string]func(*testcluster.Node){
			"a dead host":   func(n *testcluster.Node) { n.Cluster.Crash(n) },
			"a silent host": func(n *testcluster.Node) { n.Cluster.Partition(n) },
			"a wrong secret": func(n *testcluster.Node) {
				n.Cluster.Configure = wrong
				restartInPlace(n)
			},
			"no secret": func(n *testcluster.Node) {
				n.Cluster.Configure = nil
				restartInPlace(n)
			},
			"a stranger": func(n *testcluster.Node) {
				n.Stop()
				other := testcluster.NewOn(n.Cluster.T, testcluster.Simnet{Net: n.Cluster.Net, Domain: "staging"}, testcluster.Discover(0), wrong)
				other.ScheduleOn(n.Host).Start()
			},
		} {
			t.Run(name+"/"+fault, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					d := testcluster.New(t, deployment)
					d.Configure = both
					d.Up().Settle()
					faulty := d.Nodes[4]
					apply(faulty)
					time.Sleep(30 * time.Second)
					d.Configure = withSecrets(secretB)
					for _, n := range d.Except(faulty) {
						require.NoError(t, restartInPlace(n).Ready(testenv.Within(t, time.Minute)))
						requireProbePasses(n, 3*time.Second)
						time.Sleep(5 * time.Second)
					}
				})
			})
		}
	}
}

func TestAllProcessesRestartInTheMiddleOfARotation(t *testing.T) {
	testenv.SkipSlow(t)
	both := withSecrets(secretA, secretB)
	for name, deployment := range map[string]testcluster.Deployment{
		"Members": testcluster.Members(3), "Peers": testcluster.Peers(3), "Discover": testcluster.Discover(3),
	} {
		for step, single := range map[string]string{"first update": secretA, "second update": secretB} {
			t.Run(name+"/"+step, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					d := testcluster.New(t, deployment)
					d.Configure = both
					d.Stop(d.Up().Nodes...)
					for i, configure := range []configuration{withSecrets(single), both, both} {
						d.Configure = configure
						d.Nodes[i].Start()
					}
					for _, n := range d.Nodes {
						requireProbePasses(n, 2*time.Minute)
					}
				})
			})
		}
	}
}

// The dial to a silent address takes longer than the probe's client waits.
func TestCheckOfCredentialsOutlivesAShortProbe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(2), withSecrets(secretA, secretB)).Up()
		pods := d.Add(2)
		d.Partition(pods[0])
		added := pods[1]
		require.NoError(t, added.Ready(testenv.Within(t, time.Minute)))
		probe := func() *httptest.ResponseRecorder {
			w := httptest.NewRecorder()
			app.Ready(added.Node).ServeHTTP(w, testenv.Local(httptest.NewRequestWithContext(testenv.Within(t, 100*time.Millisecond), http.MethodGet, "/ready", nil)))
			return w
		}
		require.Contains(t, probe().Body.String(), "checking that the running processes accept")
		time.Sleep(2 * time.Second)
		require.Equal(t, http.StatusOK, probe().Code)
	})
}
