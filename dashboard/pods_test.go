package dashboard

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/internal/work"
	"github.com/quorumlock/quorumlock/locktest"
)

// pods runs a program in each of three replicas on simulated time, with the timeouts of production. Each has a dashboard.
type pods struct {
	*locktest.Cluster
	t          *testing.T
	log        *testenv.Lines
	dashboards map[uint64]http.Handler
	stops      map[uint64]func()
}

// midnight is when a test on pods begins. A tick before 2001 is not read as a time.
var midnight = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

func at(seconds int) time.Time { return midnight.Add(time.Duration(seconds) * time.Second) }

func advanceTo(seconds int) { time.Sleep(time.Until(at(seconds))) }

func pass(d time.Duration) { time.Sleep(d) }

func withPods(t *testing.T, test func(*testing.T, *pods)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		advanceTo(0)
		p := &pods{t: t, log: new(testenv.Lines), dashboards: make(map[uint64]http.Handler), stops: make(map[uint64]func())}
		p.Cluster = locktest.New(t, locktest.Config{Replicas: 3, Seed: testenv.Seed(t), Options: func(o *quorumlock.Options) {
			nameOwner(o)
			o.ElectionTimeout, o.SessionTTL, o.Logger = time.Second, 10*time.Second, p.log.Logger()
		}})
		for _, id := range p.Replicas() {
			p.dashboards[id] = New(p.Node(id), Options{Authorize: allowAll})
		}
		defer func() { p.stop(p.Replicas()...) }()
		test(t, p)
	})
}

type program func(ctx context.Context, n *quorumlock.Node, pod uint64) error

// start runs the program in the given pods, or in all.
func (p *pods) start(main program, ids ...uint64) {
	if ids == nil {
		ids = p.Replicas()
	}
	for _, id := range ids {
		ctx, cancel := context.WithCancel(p.t.Context())
		var running sync.WaitGroup
		n := p.Node(id)
		running.Go(func() { _ = main(ctx, n, id) }) // it ends with ctx or with its node
		p.stops[id] = func() {
			cancel()
			running.Wait()
		}
	}
}

func (p *pods) stop(ids ...uint64) {
	for _, id := range ids {
		if stop := p.stops[id]; stop != nil {
			stop()
		}
	}
}

// crash kills a pod, and leaves its dashboard out from now on.
func (p *pods) crash(id uint64) {
	require.NoError(p.t, p.Crash(id))
	delete(p.dashboards, id)
}

func (p *pods) any() http.Handler {
	for _, id := range p.Replicas() {
		if h := p.dashboards[id]; h != nil {
			return h
		}
	}
	panic("no pod runs")
}

// agreed returns the JSON of a page, which must be the same in every pod.
func agreed[T any](p *pods, target string) T {
	p.t.Helper()
	first := decoded[T](p.t, get(p.any(), target))
	for id, h := range p.dashboards {
		require.Equal(p.t, first, decoded[T](p.t, get(h, target)), "%s in pod %d", target, id)
	}
	return first
}

func (p *pods) election(name string) api.Election {
	p.t.Helper()
	return decoded[api.Election](p.t, get(p.any(), "/election.json?name="+url.QueryEscape(name)))
}

// act sends an action as a program does. fields are keys and values in turn.
func act(t *testing.T, h http.Handler, kind Kind, fields ...string) (status int, done api.Done, body string) {
	request := map[string]string{"by": "ann", "reason": "on call"}
	for i := 0; i < len(fields); i += 2 {
		request[fields[i]] = fields[i+1]
	}
	text, err := json.Marshal(request)
	require.NoError(t, err)
	w := ask(h, http.MethodPost, "/"+string(kind), string(text), "Content-Type", asJSON)
	require.NoError(t, json.Unmarshal(w.Body.Bytes(), &done))
	return w.Code, done, w.Body.String()
}

// countEvents counts the changes of the locks with a prefix in the next period.
func (p *pods) countEvents(prefix string, period time.Duration) (count int) {
	ctx, cancel := context.WithTimeout(p.t.Context(), period)
	defer cancel()
	for e, err := range p.Node(1).Watch(ctx, prefix) {
		if err == nil && e.Name != "" {
			count++
		}
	}
	return count
}

// requireNothingPublished fails if a lock or a session of package work is left.
func (p *pods) requireNothingPublished() {
	p.t.Helper()
	pass(time.Second)
	require.Empty(p.t, decoded[api.Locks](p.t, get(p.any(), "/locks.json?prefix="+url.QueryEscape(work.Prefix))).Locks)
	var own int
	for id := range p.dashboards {
		own += p.Node(id).Status().Sessions
	}
	require.Equal(p.t, own, decoded[api.Sessions](p.t, get(p.any(), "/sessions.json")).Total)
}

func ownerOf(pod uint64) string { return fmt.Sprint("owner-", pod) }
