package browsertest

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/testing/crew"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A pod is a process of the application, as the test sees it.
type pod struct {
	*crew.Process
	config podConfig
}

// A deployment is three pods behind a proxy.
type deployment struct {
	pods  []*pod
	proxy *proxy

	mu    sync.Mutex
	calls []call
	ends  []call
}

// deploy starts the pods, and waits until they are healthy and run all keys. They die with t.
func deploy(t *testing.T, w workload) *deployment {
	runtime.LockOSThread() // for crew.Start; the thread ends with the test
	d := new(deployment)
	addresses := testenv.FreeAddresses(t, 2*len(podNames))
	peers, dashboards := addresses[:len(podNames)], addresses[len(podNames):]
	nightly := time.Now().Add(12 * time.Hour).Truncate(time.Hour)
	for i, name := range podNames {
		p := &pod{config: podConfig{
			workload: w, Name: name, Address: peers[i], HTTP: dashboards[i], All: peers, TempDir: t.TempDir(), Nightly: nightly,
		}}
		worker := crew.Worker{ID: uint64(i + 1), Env: podVar, Log: filepath.Join(t.TempDir(), "log"), Config: p.config}
		var err error
		p.Process, err = crew.Start(worker, d.record, func(string) {})
		require.NoError(t, err)
		t.Cleanup(func() {
			if p.Exited() && !p.Doomed {
				t.Errorf("%s has exited: %v", name, p.State())
			}
			p.KillAndWait()
			if t.Failed() {
				t.Logf("%s: %s", name, p.LastWords())
			}
		})
		d.pods = append(d.pods, p)
	}
	d.proxy = startProxy(t, d.pods)
	d.awaitHealthy(t)
	return d
}

// awaitHealthy waits until each pod sees three reachable voters, and all keys held.
func (d *deployment) awaitHealthy(t *testing.T) {
	t.Helper()
	for _, p := range d.pods {
		awaitJSON(t, p, "cluster.json", func(c struct {
			api.Cluster
			api.Overview
		}) bool {
			return c.Health == "ok" && c.Reachable == len(d.pods) && len(c.Spreads) == 1 && c.Spreads[0].Spread.Held == p.config.Keys
		})
	}
}

func (d *deployment) record(c call) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if c.HasEnded {
		d.ends = append(d.ends, c)
	} else {
		d.calls = append(d.calls, c)
	}
}

// callsOf returns the calls of one key, singleton or job so far, in the order of their tokens.
func (d *deployment) callsOf(name string) []call {
	d.mu.Lock()
	defer d.mu.Unlock()
	calls := slices.DeleteFunc(slices.Clone(d.calls), func(c call) bool { return c.Name != name })
	slices.SortStableFunc(calls, func(a, b call) int { return cmp.Compare(a.Token, b.Token) })
	return calls
}

// awaitCall returns the first call of a key, a singleton or a job that matches.
func (d *deployment) awaitCall(t *testing.T, name string, matches func(call) bool) (found call) {
	t.Helper()
	testenv.Await(t, patience, func() error {
		calls := d.callsOf(name)
		i := slices.IndexFunc(calls, matches)
		if i < 0 {
			return fmt.Errorf("none of these calls matches: %+v", calls)
		}
		found = calls[i]
		return nil
	})
	return found
}

// awaitEnd returns when the function of a key or a singleton has returned in order.
func (d *deployment) awaitEnd(t *testing.T, c call) (at time.Time) {
	t.Helper()
	testenv.Eventually(t, c.Name+" ends its term", func() bool {
		d.mu.Lock()
		defer d.mu.Unlock()
		i := slices.IndexFunc(d.ends, func(end call) bool { return end.Name == c.Name && end.Token == c.Token })
		if i >= 0 {
			at = d.ends[i].At
		}
		return i >= 0
	})
	return at
}

// inject gives keys, singletons or jobs a fault in all pods, until it is mended.
func (d *deployment) inject(t *testing.T, f fault, names ...string) {
	t.Helper()
	d.tell(t, podOrder{Names: names, Fault: f})
}

func (d *deployment) mend(t *testing.T, names ...string) {
	t.Helper()
	d.tell(t, podOrder{Names: names})
}

func (d *deployment) tell(t *testing.T, order podOrder) {
	t.Helper()
	for _, p := range d.pods {
		if !p.Doomed {
			require.NoError(t, p.Tell(order))
		}
	}
}

// podOf returns the pod that has a name, or whose sessions have it as their owner.
func (d *deployment) podOf(t *testing.T, owner string) *pod {
	t.Helper()
	i := slices.IndexFunc(d.pods, func(p *pod) bool { return strings.HasPrefix(owner, p.config.Name) })
	require.GreaterOrEqual(t, i, 0, "%q is no pod", owner)
	return d.pods[i]
}

func (d *deployment) except(p *pod) []*pod {
	return slices.DeleteFunc(slices.Clone(d.pods), func(other *pod) bool { return other == p })
}

// awaitLog waits until a line in the log of any pod has all parts.
func (d *deployment) awaitLog(t *testing.T, parts ...string) {
	t.Helper()
	testenv.Eventually(t, fmt.Sprintf("a pod logs %q", parts), func() bool {
		var lines testenv.Lines
		for _, p := range d.pods {
			_, _ = lines.Write(p.ReadLog()) // it cannot fail
		}
		return lines.Has(parts...)
	})
}

// freeze stops the pod until it resumes or t ends.
func (p *pod) freeze(t *testing.T) {
	t.Helper()
	require.NoError(t, p.Pause())
	t.Cleanup(func() { _ = p.Resume() }) // it may have been killed
}

func (p *pod) url() string { return "http://" + p.config.HTTP + "/" }

// get asks the pod itself, without the proxy.
func (p *pod) get(ctx context.Context, route string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, p.url()+route, nil)
	if err != nil {
		return nil, err
	}
	answer, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	if err == nil && answer.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s of %s: %s: %s", route, p.config.Name, answer.Status, body)
	}
	return body, err
}

// awaitJSON returns the pod's first answer that is as wanted.
func awaitJSON[T any](t *testing.T, p *pod, route string, wanted func(T) bool) (found T) {
	t.Helper()
	testenv.Await(t, patience, func() error {
		body, err := p.get(t.Context(), route)
		if err != nil {
			return err
		}
		var answer T
		require.NoError(t, json.Unmarshal(body, &answer))
		if !wanted(answer) {
			return fmt.Errorf("%s of %s is not as wanted: %.4000s", route, p.config.Name, body)
		}
		found = answer
		return nil
	})
	return found
}
