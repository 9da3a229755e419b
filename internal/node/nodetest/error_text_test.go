package node_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/app"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/work"
)

// A transcript collects text from several goroutines. As a Tracer, it collects what package tracing would export.
type transcript struct {
	mu   sync.Mutex
	text strings.Builder
}

func (r *transcript) add(text string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.text.WriteString(text)
}

func (r *transcript) has(text string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return strings.Contains(r.text.String(), text)
}

func (r *transcript) AcquireStart(ctx context.Context, _ quorumlock.AcquireStart) context.Context {
	return ctx
}

func (r *transcript) AcquireEnd(_ context.Context, a quorumlock.AcquireEnd) {
	if a.Err != nil {
		r.add(a.Err.Error())
		return
	}
	held, cancel := a.Hold.Context(context.Background())
	context.AfterFunc(held, func() {
		cancel()
		r.add(context.Cause(held).Error())
	})
}

// failInEveryWay runs elections, spreads and a job that fail with err, until the test ends.
func failInEveryWay(t *testing.T, n *quorumlock.Node, err error) {
	ctx := t.Context()
	wait := func(ctx context.Context, _ *election.Term) error {
		<-ctx.Done()
		return context.Cause(ctx)
	}
	waitForKey := func(ctx context.Context, _ string, term *election.Term) error { return wait(ctx, term) }
	keys := func(context.Context) ([]string, error) { return []string{"a", "b", "c"}, nil }
	start := time.Now()
	flapping := election.Health(func(context.Context) error { // ends both terms and campaigns
		if time.Since(start)%(10*time.Second) < 5*time.Second {
			return nil
		}
		return err
	}, time.Second)

	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	for name, lead := range map[string]func(context.Context, *election.Term) error{
		"returns": func(context.Context, *election.Term) error { return err },
		"panics":  func(context.Context, *election.Term) error { panic(err) },
		"stale":   func(context.Context, *election.Term) error { return errors.Join(err, fencing.ErrStale) },
	} {
		running.Go(func() { _ = election.Run(ctx, n, name, lead) })
	}
	running.Go(func() { _ = election.Run(ctx, n, "unhealthy", wait, flapping, election.Value("a published value")) })
	running.Go(func() { _ = election.Spread(ctx, n, "unhealthy/", keys, waitForKey, flapping) })
	running.Go(func() {
		_ = election.Spread(ctx, n, "returns/", keys, func(context.Context, string, *election.Term) error { return err })
	})
	running.Go(func() {
		_ = election.Spread(ctx, n, "unlisted/", func(context.Context) ([]string, error) { return nil, err }, waitForKey)
	})
	running.Go(func() {
		_ = election.Cron(ctx, n, "job", election.Every(time.Second), func(context.Context, time.Time, fencing.Token) error {
			return errors.Join(err, fencing.ErrStale)
		})
	})
}

// An application's error may quote a password or a customer's data. So it must stay out of the application's own
// locks, which a client with narrow rights may read.
func TestErrorsOfElectionsAreOnlyInWarningsAndPublishedStates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const private = "DE02120300000000202051"
		var ownLocks, states, traces, probes transcript
		d := testcluster.New(t, testcluster.Discover(3))
		d.Configure = func(o *quorumlock.Options) { o.Tracer = &traces }
		leader, followers := d.Up().Roles()
		failing, bystander := []*testcluster.Node{leader, followers[0]}, followers[1]
		for _, n := range failing {
			failInEveryWay(t, n.Node, errors.New("no account "+private))
		}

		observe := func(seconds int) {
			for range seconds {
				simtest.Elapse(time.Second)
				require.NotContains(t, bystander.Warnings(), private)
				for lock, err := range bystander.List(quorumlock.AllowStale(t.Context()), "" /* prefix */) {
					require.NoError(t, err)
					seen := &ownLocks
					if work.IsLock(lock.Name) {
						seen = &states
					}
					seen.add(fmt.Sprintf("%+v", lock))
				}
				for _, n := range failing {
					s := n.Status()
					require.Contains(t, fmt.Sprint(s.Warnings), private)
					s.Warnings = nil
					require.NotContains(t, fmt.Sprintf("%+v %+v", s, n.Stats()), private)
					for _, handler := range []http.Handler{app.Live(n.Node), app.Ready(n.Node)} {
						response := httptest.NewRecorder()
						handler.ServeHTTP(response, localRequest(t))
						probes.add(response.Body.String())
					}
				}
			}
		}
		observe(12)
		heal := d.Partition(leader) // errors and probes now explain an outage
		observe(15)
		heal()
		observe(3)

		require.True(t, states.has(private))
		for what, c := range map[string]struct {
			seen  *transcript
			usual string // shows that the transcript is complete
		}{
			"the locks":  {&ownLocks, "a published value"},
			"the traces": {&traces, context.Canceled.Error()},
			"the probes": {&probes, "no majority: "},
		} {
			require.True(t, c.seen.has(c.usual), "%s lack %q", what, c.usual)
			require.False(t, c.seen.has(private), "the error is in %s", what)
		}
	})
}

// localRequest returns a request from this machine, to which a probe says the most.
func localRequest(t *testing.T) *http.Request {
	ctx := context.WithValue(t.Context(), http.LocalAddrContextKey, &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 8080})
	r := httptest.NewRequestWithContext(ctx, http.MethodGet, "http://localhost:8080/", nil)
	r.RemoteAddr = "127.0.0.1:50000"
	return r
}
