package nettest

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
	"github.com/quorumlock/quorumlock/internal/testing/testca"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// probeWait is a little longer than silent addresses keep app.Ready from passing.
const probeWait = 40 * time.Second

// pollProbe calls app.Ready each second until it passes or limit is over.
func (in *instance) pollProbe(limit time.Duration) (passed bool, body string) {
	for deadline := time.Now().Add(limit); ; time.Sleep(time.Second) {
		w := httptest.NewRecorder()
		app.Ready(in.Node).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/ready", nil))
		if w.Code == http.StatusOK || !time.Now().Before(deadline) {
			return w.Code == http.StatusOK, w.Body.String()
		}
	}
}

func (in *instance) requireProbePasses(limit time.Duration) string {
	in.d.t.Helper()
	passed, body := in.pollProbe(limit)
	require.True(in.d.t, passed, body)
	return body
}

func (in *instance) requireProbeFails(period time.Duration) string {
	in.d.t.Helper()
	passed, body := in.pollProbe(period)
	require.False(in.d.t, passed, body)
	return body
}

// withNewAuthority configures instances with one certificate of a new authority.
func withNewAuthority(t *testing.T) func(*quorumlock.Options) {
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
		d := newDeployment(t, newNetwork())
		var old []*instance
		for range 6 {
			old = append(old, d.schedule())
		}
		old[1].host.Crash() // it times out, and the others refuse
		for i := range old {
			in := d.add(1)[0]
			if i == 0 { // only the first one waits
				in.requireProbeFails(30 * time.Second)
			}
			require.Contains(t, in.requireProbePasses(10*time.Second), old[0].address)
			require.False(t, in.Status().Ready)
			require.ErrorIs(t, in.Ready(within(t, time.Millisecond)), quorumlock.ErrNoQuorum)
			d.delete(old[len(old)-1-i])
		}
		d.awaitHealthy(time.Minute)
		require.Equal(t, "ok\n", d.instances[0].requireProbePasses(0))
	})
}

func TestProbeLetsAnUndoReplaceALostQuorum(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := newDeployment(t, newNetwork())
		for _, in := range d.add(5) {
			in.requireProbeFails(0)
		}
		d.awaitHealthy(time.Minute)
		wasReady, missed := d.instances[3], d.instances[4]
		wasReady.requireProbePasses(0)
		crashed := d.except(wasReady, missed)
		d.crash(crashed...)
		time.Sleep(10 * time.Second)
		missed.requireProbeFails(20 * time.Second)
		missed.requireProbePasses(15 * time.Second) // its startup probe has never seen it ready
		wasReady.requireProbeFails(5 * time.Second)
		d.kill(missed)
		for _, in := range crashed {
			d.add(1)[0].requireProbePasses(5 * time.Second)
			d.delete(in)
		}
		wasReady.requireProbePasses(time.Minute)
	})
}

// The lowest address is silent in each case, so that only the mistake keeps the probe from passing.
func TestProbeStopsAMisconfiguredRollout(t *testing.T) {
	testenv.SkipSlow(t)
	beside := func(d *deployment, configure func(*quorumlock.Options)) *instance {
		d.add(1)
		d.configure = configure
		return d.add(1)[0]
	}
	afterPassing := func(d *deployment, list []string, err error) *instance {
		in := d.add(1)[0]
		in.requireProbePasses(probeWait)
		d.answerWith(func(*instance) ([]string, error) { return list, err })
		time.Sleep(time.Second)
		return in
	}
	for name, start := range map[string]func(*deployment) *instance{
		"Cluster":  func(d *deployment) *instance { return beside(d, func(o *quorumlock.Options) { o.Cluster = "other" }) },
		"Groups":   func(d *deployment) *instance { return beside(d, func(o *quorumlock.Options) { o.Groups = 3 }) },
		"Join":     func(d *deployment) *instance { return beside(d, func(o *quorumlock.Options) { o.Join = true }) },
		"TLS":      func(d *deployment) *instance { return beside(d, withNewAuthority(d.t)) },
		"name":     func(d *deployment) *instance { return afterPassing(d, nil, errors.New("no such host")) },
		"unlisted": func(d *deployment) *instance { return afterPassing(d, d.listAt(time.Now()), nil) },
		"certificate": func(d *deployment) *instance {
			d.configure = withNewAuthority(d.t)
			return beside(d, withNewAuthority(d.t))
		},
		"beside Peers": func(d *deployment) *instance {
			old := d.schedule()
			d.configure = func(o *quorumlock.Options) { o.Discover, o.Peers, o.Address = nil, []string{old.address}, old.address }
			old.start()
			d.configure = nil
			return d.add(1)[0]
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := newDeployment(t, newNetwork())
				d.schedule()
				in := start(d)
				in.requireProbeFails(probeWait)
				d.crash(d.except(in)...) // a restart of the old pod is no reason to pass
				in.requireProbeFails(20 * time.Second)
			})
		})
	}
}

func TestProbeProtectsAQuorumThatItCannotJoin(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := newDeployment(t, newNetwork()).up(6)
		voters, before, in := d.voters(), d.listAt(time.Now()), d.schedule()
		d.answerWith(func(asking *instance) ([]string, error) {
			if asking == in {
				return d.listAt(time.Now()), nil
			}
			return before, nil
		})
		for _, voter := range voters { // only a client tells of the quorum
			d.net.Partition(in.host, voter.host)
		}
		in.start().requireProbeFails(probeWait)
	})
}

func TestProbeFailsWithAnUnusableDirectory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDeployment(t, newNetwork())
		in := d.add(1)[0]
		require.NoError(t, os.RemoveAll(in.dir))
		require.NoError(t, os.WriteFile(in.dir, nil, 0o600))
		require.Contains(t, in.requireProbeFails(6*time.Second), "cannot host a replica")
		d.schedule()
		in.requireProbeFails(time.Minute)
	})
}
