package discovery_test

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

const (
	secretA = "Zm9yIHRlc3RzIG9ubHk6IHRoZSBmaXJzdCBzZWNyZXQ="
	secretB = "Zm9yIHRlc3RzIG9ubHk6IGFub3RoZXIgc2VjcmV0ISE="
)

type configuration = func(*quorumlock.Options)

func withSecrets(secrets ...string) configuration {
	return func(o *quorumlock.Options) { o.Secrets = secrets }
}

func allowPlaintext(o *quorumlock.Options) { o.AllowPlaintext = true }

func together(all ...configuration) configuration {
	return func(o *quorumlock.Options) {
		for _, configure := range all {
			configure(o)
		}
	}
}

var deployments = map[string]testcluster.Deployment{"Discover": testcluster.Discover(3), "Peers": testcluster.Peers(3)}

// replace starts the successor of a node as a rolling update does, and returns it. A replica restarts in place. An
// instance gets a new pod, and keeps running.
func replace(old *testcluster.Node) *testcluster.Node {
	if old.Options.Discover != nil {
		return old.Cluster.Add(1)[0]
	}
	require.NoError(old.Cluster.T, old.Shutdown(testenv.Within(old.Cluster.T, time.Minute)))
	old.Stop()
	return old.Start()
}

// update replaces one node, and returns its successor.
func update(old *testcluster.Node) *testcluster.Node {
	next := replace(old)
	requireProbePasses(next, 20*time.Second)
	if next != old {
		old.Cluster.Terminate(old)
	}
	old.Cluster.AwaitHealthy(time.Minute)
	return next
}

func TestEachChangeOfCredentialsKeepsTheLocks(t *testing.T) {
	testenv.SkipSlow(t)
	for name, deployment := range deployments {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				withTLS := withNewAuthority(t)
				if name == "Peers" {
					withTLS = testcluster.TLSByHost(t, testcluster.NewCA(t, "replicas"))
				}
				d := testcluster.New(t, deployment).Up().Settle()
				id := d.Nodes[0].Status().ClusterID
				for _, step := range []struct {
					configure configuration
					reports   string
				}{
					{together(withSecrets(secretA), allowPlaintext), "optional"},
					{withSecrets(secretA), "secret"},
					{withSecrets(secretA, secretB), "secret"},
					{withSecrets(secretB), "secret"},
					{together(withSecrets(secretB), withTLS), "secret or certificate"},
					{withTLS, "certificate"},
					{together(withTLS, allowPlaintext), "optional"},
					{nil, "none"},
				} {
					d.Configure = step.configure
					for _, old := range d.Running() {
						requireHeld := holdStrict(d.Except(old)...)
						update(old)
						requireHeld()
					}
					for _, n := range d.Settle().Running() {
						s := n.Status()
						require.Equal(t, id, s.ClusterID)
						require.Equal(t, step.reports, s.PeerAuthentication)
						if step.reports == "optional" {
							require.Len(t, s.Warnings, 1)
							require.Contains(t, s.Warnings[0], "Options.AllowPlaintext is set")
						} else {
							require.Empty(t, s.Warnings)
						}
					}
				}
			})
		})
	}
}

// holdStrict takes a lock at each node. The function that it returns checks and releases them.
func holdStrict(nodes ...*testcluster.Node) (requireHeld func()) {
	t := nodes[0].Cluster.T
	var holds []*quorumlock.Hold
	for _, n := range nodes {
		holds = append(holds, n.Hold(n.Name))
	}
	return func() {
		t.Helper()
		for _, hold := range holds {
			require.NoError(t, hold.Validate(testenv.Within(t, time.Minute)))
			require.NoError(t, hold.Release(testenv.Within(t, time.Minute)))
		}
	}
}

func TestAWrongSecretStopsTheRollout(t *testing.T) {
	testenv.SkipSlow(t)
	const differs, onlyHere, onlyThere = "has none of the secrets", "Options.Secrets is set here, but not at", "Options.Secrets is set at"
	for name, deployment := range deployments {
		for _, c := range []struct {
			name             string
			old, new         configuration
			oldSays, newSays string
		}{
			{"another", withSecrets(secretA), withSecrets(secretB), differs, differs},
			{"added at once", nil, withSecrets(secretA), onlyThere, onlyHere},
			{"removed at once", withSecrets(secretA), nil, onlyHere, onlyThere},
		} {
			t.Run(name+"/"+c.name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					d := testcluster.New(t, deployment)
					d.Configure = c.old
					old := d.Up().Running()
					requireHeld := holdStrict(old[1:]...)
					d.Configure = c.new
					wrong := replace(old[0])
					body := requireProbeFails(wrong, 2*probeWait)
					require.Contains(t, body, c.newSays)
					require.Contains(t, body, "Next step: Give all processes the same")
					require.Contains(t, wrong.Warnings(), c.newSays)
					_, err := wrong.Acquire(testenv.Within(t, time.Second), old[1].Name)
					require.ErrorIs(t, err, context.DeadlineExceeded)
					leader := slices.IndexFunc(old, func(n *testcluster.Node) bool {
						s := n.Status()
						return n != wrong && s.Groups[0].Leader == s.ReplicaID
					})
					require.Contains(t, old[leader].Warnings(), c.oldSays)
					for _, n := range d.Except(wrong) {
						if _, report := door.Diagnose(n.Node); name == "Peers" {
							require.Contains(t, report.NextStep(), "Do not restart or update a reachable voter now. Give all processes the same")
						}
					}
					requireHeld()

					d.Configure = c.old
					update(wrong)
				})
			})
		}
	}
}

// Someone has run the command that makes a secret once for each process.
func TestDifferentSecretsStopTheFirstUpdate(t *testing.T) {
	for name, deployment := range deployments {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := testcluster.New(t, deployment).Up()
				old := d.Voters() // the leader comes first. It stays in plaintext, so both new processes can lock
				requireHeld := holdStrict(old[0])
				d.Configure = together(withSecrets(secretA), allowPlaintext)
				earlier := update(old[1])
				d.Configure = together(withSecrets(secretB), allowPlaintext)
				later := replace(old[2])
				require.Contains(t, requireProbeFails(later, probeWait), "has none of the secrets")
				requireProbePasses(earlier, 0)
				requireHeld()
			})
		})
	}
}

// Both deployments have the default name. Each list has the addresses of both.
func TestDeploymentsWithDifferentSecretsNeverJoin(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		a := testcluster.New(t, testcluster.Discover(3), withSecrets(secretA), allowPlaintext).Up()
		b := testcluster.NewOn(t, testcluster.Simnet{Net: a.Net, Domain: "staging"}, testcluster.Discover(1), withSecrets(secretB), allowPlaintext).Up()
		requireHeldInA, requireHeldInB := holdBoth(a.Nodes[0]), holdBoth(b.Nodes[0]) // the same names
		all := testcluster.Addresses(slices.Concat(a.Nodes, b.Nodes)...)
		for _, d := range []*testcluster.Cluster{a, b} {
			d.List.Change(func([]string) []string { return all })
		}
		time.Sleep(2 * time.Minute)
		require.NoError(t, a.CheckHealthy())
		// To b, the others look like its own instances with a wrong secret. Four instances allow three voters.
		b.Nodes[0].AwaitSummary(quorumlock.HealthDegraded, "the cluster should have 3 voters, and has 1")
		for _, d := range []*testcluster.Cluster{a, b} {
			require.Contains(t, d.Voters()[0].Warnings(), "has none of the secrets")
		}
		requireHeldInA()
		requireHeldInB()
	})
}

// Two of three replicas lose their disks, and start with other credentials. The third may be part of a running cluster.
func TestOtherCredentialsBlockABootstrap(t *testing.T) {
	testenv.SkipSlow(t)
	for name, deployment := range map[string]testcluster.Deployment{"Members": testcluster.Members(3), "Peers": testcluster.Peers(3)} {
		for _, usesTLS := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/TLS=%t", name, usesTLS), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					before, after, want := withSecrets(secretA), withSecrets(secretB), "has none of the secrets"
					if usesTLS {
						before, after, want = nil, testcluster.TLSByHost(t, testcluster.NewCA(t, "replicas")), "does not use TLS"
					}
					d := testcluster.New(t, deployment)
					d.Configure = before
					wiped := d.Up().Nodes[:2]
					d.Configure = after
					for _, n := range wiped {
						n.Wipe()
					}
					d.Start(wiped...)
					for _, n := range wiped {
						require.Contains(t, requireProbeFails(n, probeWait), want)
					}
				})
			})
		}
	}
}

// Replicas 1 and 2 lose their disks after the cluster has grown and replaced replica 3. Only the dials of the newer
// members show that a cluster exists.
func TestARefusedDialerBlocksABootstrap(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Members(3))
		d.Configure = withSecrets(secretA)
		wiped := d.Up().Nodes[:2]
		add := func() {
			n := d.Add(1)[0]
			require.NoError(t, wiped[0].Admin().AddReplica(testenv.Within(t, time.Minute), n.ID(), n.Address))
			require.NoError(t, n.Ready(testenv.Within(t, time.Minute)))
			d.Settle()
		}
		add()
		add()
		wiped[0].Remove(testenv.Within(t, time.Minute), 3)
		d.Nodes[2].Stop()
		add()
		requireHeld := holdStrict(d.Nodes[3])
		d.Configure = withSecrets(secretB)
		for _, n := range wiped {
			n.Wipe()
		}
		d.Start(wiped...)
		requireProbeFails(wiped[0], 2*time.Minute)
		requireHeld()
	})
}

func TestARefusingPodBlocksABootstrapAfterItLeavesTheList(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(1))
		d.Configure = withSecrets(secretA)
		d.Up()
		d.Configure = withSecrets(secretB)
		added := d.Add(1)[0]
		time.Sleep(5 * time.Second)
		d.List.Change(func([]string) []string { return []string{added.Address} })
		require.Contains(t, requireProbeFails(added, 9*time.Minute), "is running with other credentials, and has left the discovery list")
		requireProbePasses(added, 2*time.Minute) // another deployment may have reused the address
	})
}

func TestAReusedAddressWithASecretDoesNotDelayRecovery(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(3)).Up().Settle()
		survivor, lost := d.Nodes[0], slices.Clone(d.Nodes[1:])
		d.Kill(lost...)
		other := testcluster.NewOn(t, testcluster.Simnet{Net: d.Net, Domain: "staging"}, testcluster.Discover(0), withSecrets(secretB))
		lost[0].Host.Boot()
		other.ScheduleOn(lost[0].Host).Start()
		time.Sleep(10 * time.Second)
		survivor.RequireLocks(stopTime + time.Minute)
	})
}

// A recording collects the bytes that several goroutines write.
type recording struct {
	mu    sync.Mutex
	bytes bytes.Buffer
}

func (r *recording) Write(b []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.bytes.Write(b)
}

func (r *recording) has(text string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return bytes.Contains(r.bytes.Bytes(), []byte(text))
}

// A tappedConn records both directions of a connection.
type tappedConn struct {
	net.Conn
	to *recording
}

func (c tappedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	_, _ = c.to.Write(b[:n])
	return n, err
}

func (c tappedConn) Write(b []byte) (int, error) {
	_, _ = c.to.Write(b)
	return c.Conn.Write(b)
}

// Without a secret, the same recording shows everything.
func TestARecordingShowsNoName(t *testing.T) {
	for _, secrets := range [][]string{nil, {secretA}} {
		synctest.Test(t, func(t *testing.T) {
			var traffic recording
			d := testcluster.New(t, testcluster.Discover(3), withSecrets(secrets...))
			d.Configure = func(o *quorumlock.Options) {
				o.Cluster = "payments"
				platform := &probe.Overrides(o).Platform
				dial := platform.Dial
				platform.Dial = func(ctx context.Context, address string) (net.Conn, error) {
					conn, err := dial(ctx, address)
					if err != nil {
						return nil, err
					}
					return tappedConn{conn, &traffic}, nil
				}
			}
			for _, n := range d.Up().Nodes {
				n.Hold("invoice/" + n.Name)
				n.Hold("fast/order/" + n.Name)
			}
			for _, text := range []string{"invoice/", "order/", "payments", "app-1"} {
				require.Equal(t, secrets == nil, traffic.has(text), text)
			}
			require.False(t, traffic.has(secretA))
		})
	}
}

func TestNoOutputContainsASecret(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var output recording
		d := testcluster.New(t, testcluster.Discover(1), func(o *quorumlock.Options) {
			o.Logger = slog.New(slog.NewTextHandler(&output, &slog.HandlerOptions{Level: slog.LevelDebug}))
		})
		d.Configure = withSecrets(secretA)
		member := d.Up().Nodes[0]
		member.Hold("job")
		d.Configure = withSecrets(secretB)
		wrong := d.Add(1)[0]
		_, err := wrong.Acquire(testenv.Within(t, 10*time.Second), "job")
		require.ErrorContains(t, err, "has none of the secrets")

		require.NoError(t, member.Admin().Backup(t.Context(), &output))
		for _, n := range d.Nodes {
			_, _ = fmt.Fprintf(&output, "%v %+v %+v", err, n.Status(), n.Stats())
			require.NoError(t, filepath.WalkDir(n.Options.Dir, func(path string, _ fs.DirEntry, err error) error {
				content, _ := os.ReadFile(path) // a directory has none
				_, _ = output.Write(content)
				return err
			}))
		}
		require.True(t, output.has("peer_authentication=secret"))
		for _, text := range []string{secretA[:12], secretA[28:], secretB[28:], "quorumlock-secret-"} {
			require.False(t, output.has(text), text)
		}
	})
}
