package discovery_test

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/app"
	"github.com/quorumlock/quorumlock/internal/testing/simnet"
	"github.com/quorumlock/quorumlock/internal/testing/testca"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// probeWait is a little longer than silent addresses keep app.Ready from passing.
const probeWait = 40 * time.Second

// pollProbe calls app.Ready each second until it passes or limit is over.
func pollProbe(in *testcluster.Node, limit time.Duration) (passed bool, body string) {
	for deadline := time.Now().Add(limit); ; time.Sleep(time.Second) {
		w := httptest.NewRecorder()
		app.Ready(in.Node).ServeHTTP(w, testenv.Local(httptest.NewRequest(http.MethodGet, "/ready", nil)))
		if w.Code == http.StatusOK || !time.Now().Before(deadline) {
			return w.Code == http.StatusOK, w.Body.String()
		}
	}
}

func requireProbePasses(in *testcluster.Node, limit time.Duration) string {
	in.Cluster.T.Helper()
	passed, body := pollProbe(in, limit)
	require.True(in.Cluster.T, passed, body)
	return body
}

func requireProbeFails(in *testcluster.Node, period time.Duration) string {
	in.Cluster.T.Helper()
	passed, body := pollProbe(in, period)
	require.False(in.Cluster.T, passed, body)
	return body
}

// withNewAuthority configures instances with one certificate of a new authority.
func withNewAuthority(t testing.TB) func(*quorumlock.Options) {
	ca, err := testca.New("instances")
	require.NoError(t, err)
	cert, key, err := ca.Sign(testca.Hosts("app-peers"))
	require.NoError(t, err)
	dir := t.TempDir()
	require.NoError(t, testca.Write(dir, cert, key, ca.PEM))
	files := quorumlock.TLSFiles{Cert: filepath.Join(dir, testca.Cert), Key: filepath.Join(dir, testca.Key), CA: filepath.Join(dir, testca.CA)}
	return func(o *quorumlock.Options) { o.TLS = &files }
}

func TestProbeLetsARolloutReplaceSilentPods(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(0))
		var old []*testcluster.Node
		for range 6 {
			old = append(old, d.Schedule())
		}
		old[1].Host.Crash() // it times out, and the others refuse
		for i := range old {
			in := d.Add(1)[0]
			if i == 0 { // only the first one waits
				requireProbeFails(in, 30*time.Second)
			}
			require.Contains(t, requireProbePasses(in, 10*time.Second), old[0].Address)
			require.False(t, in.Status().Ready)
			require.ErrorIs(t, in.Ready(testenv.Within(t, time.Millisecond)), quorumlock.ErrNoQuorum)
			d.Delete(old[len(old)-1-i])
		}
		d.AwaitHealthy(time.Minute)
		require.Equal(t, "ok\n", requireProbePasses(d.Running()[0], 0))
	})
}

// The old pods do not listen, so their sidecars accept each connection and close it.
func TestProbeLetsARolloutReplacePodsBehindSidecars(t *testing.T) {
	testenv.SkipSlow(t)
	for _, transport := range []string{"plaintext", "TLS"} {
		t.Run(transport, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := testcluster.New(t, testcluster.Discover(0))
				if transport == "TLS" {
					d.Configure = withNewAuthority(t)
				}
				old := []*testcluster.Node{d.Schedule(), d.Schedule()}
				d.Each(func(pod *testcluster.Node) { pod.Host.SetProxy(&simnet.Proxy{Buffer: 4096}) })
				for _, pod := range old {
					require.Contains(t, requireProbePasses(d.Add(1)[0], probeWait), pod.Address)
					d.Delete(pod)
				}
				d.AwaitHealthy(time.Minute)
			})
		})
	}
}

func TestProbeLetsAnUndoReplaceALostQuorum(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(0))
		for _, in := range d.Add(5) {
			requireProbeFails(in, 0)
		}
		d.AwaitHealthy(time.Minute)
		wasReady, missed := d.Running()[3], d.Running()[4]
		requireProbePasses(wasReady, 0)
		crashed := d.Except(wasReady, missed)
		d.Crash(crashed...)
		time.Sleep(10 * time.Second)
		requireProbeFails(missed, 20*time.Second)
		requireProbePasses(missed, 15*time.Second) // its startup probe has never seen it ready
		requireProbeFails(wasReady, 5*time.Second)
		d.Kill(missed)
		for _, in := range crashed {
			requireProbePasses(d.Add(1)[0], 5*time.Second)
			d.Delete(in)
		}
		requireProbePasses(wasReady, stopTime+time.Minute)
	})
}

// The lowest address is silent in each case, so that only the mistake keeps the probe from passing.
func TestProbeStopsAMisconfiguredRollout(t *testing.T) {
	testenv.SkipSlow(t)
	beside := func(d *testcluster.Cluster, configure func(*quorumlock.Options)) *testcluster.Node {
		d.Add(1)
		d.Configure = configure
		return d.Add(1)[0]
	}
	afterPassing := func(d *testcluster.Cluster, list []string, err error) *testcluster.Node {
		in := d.Add(1)[0]
		requireProbePasses(in, probeWait)
		d.List.AnswerWith(func(*testcluster.Node) ([]string, error) { return list, err })
		time.Sleep(time.Second)
		return in
	}
	besidePeers := func(d *testcluster.Cluster, configure func(*quorumlock.Options)) *testcluster.Node {
		old := d.Schedule()
		d.Configure = func(o *quorumlock.Options) { o.Discover, o.Peers, o.Address = nil, []string{old.Address}, old.Address }
		old.Start()
		d.Configure = configure
		return d.Add(1)[0]
	}
	for name, start := range map[string]func(*testcluster.Cluster) *testcluster.Node{
		"Cluster": func(d *testcluster.Cluster) *testcluster.Node {
			return beside(d, func(o *quorumlock.Options) { o.Cluster = "other" })
		},
		"Groups": func(d *testcluster.Cluster) *testcluster.Node {
			return beside(d, func(o *quorumlock.Options) { o.Groups = 3 })
		},
		"Join": func(d *testcluster.Cluster) *testcluster.Node {
			return beside(d, func(o *quorumlock.Options) { o.Join = true })
		},
		"TLS": func(d *testcluster.Cluster) *testcluster.Node { return beside(d, withNewAuthority(d.T)) },
		"name": func(d *testcluster.Cluster) *testcluster.Node {
			return afterPassing(d, nil, errors.New("no such host"))
		},
		"unlisted": func(d *testcluster.Cluster) *testcluster.Node { return afterPassing(d, d.List.At(time.Now()), nil) },
		"certificate": func(d *testcluster.Cluster) *testcluster.Node {
			d.Configure = withNewAuthority(d.T)
			return beside(d, withNewAuthority(d.T))
		},
		"beside Peers":     func(d *testcluster.Cluster) *testcluster.Node { return besidePeers(d, nil) },
		"TLS beside Peers": func(d *testcluster.Cluster) *testcluster.Node { return besidePeers(d, withNewAuthority(d.T)) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := testcluster.New(t, testcluster.Discover(0))
				d.Schedule()
				in := start(d)
				requireProbeFails(in, probeWait)
				d.Crash(d.Except(in)...) // a restart of the old pod is no reason to pass
				requireProbeFails(in, 20*time.Second)
			})
		})
	}
}

func TestProbeProtectsAQuorumThatItCannotJoin(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(6)).Up()
		voters, before, in := d.Voters(), d.List.At(time.Now()), d.Schedule()
		d.List.AnswerWith(func(asking *testcluster.Node) ([]string, error) {
			if asking == in {
				return d.List.At(time.Now()), nil
			}
			return before, nil
		})
		for _, voter := range voters { // only a client tells of the quorum
			d.Net.Partition(in.Host, voter.Host)
		}
		requireProbeFails(in.Start(), probeWait)
	})
}

func TestProbeFailsWithAnUnusableDirectory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(0))
		in := d.Add(1)[0]
		require.NoError(t, os.RemoveAll(in.Options.Dir))
		require.NoError(t, os.WriteFile(in.Options.Dir, nil, 0o600))
		require.Contains(t, requireProbeFails(in, 6*time.Second), "cannot host a replica")
		d.Schedule()
		requireProbeFails(in, time.Minute)
	})
}
