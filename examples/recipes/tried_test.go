package recipes

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/riverqueue/river"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/fencing/httpfence"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

const longest = 25 // lines: a recipe is read at a glance

// The page has the code of this package, line by line.
func TestThePageShowsWhatIsTried(t *testing.T) {
	page, err := os.ReadFile("../../docs/RECIPES.md")
	require.NoError(t, err)
	source, err := os.ReadFile("recipes_test.go")
	require.NoError(t, err)
	recipes := regexp.MustCompile("(?s)```go\n(.*?\n)```").FindAllStringSubmatch(string(page), -1)
	require.Len(t, recipes, 7)
	for _, r := range recipes {
		require.Contains(t, string(source), "\n"+r[1])
		require.LessOrEqual(t, strings.Count(r[1], "\n"), longest, r[1])
	}
}

func TestRecipes(t *testing.T) {
	cluster := testcluster.Locktest(t, locktest.Config{Replicas: 3, Options: func(o *quorumlock.Options) {
		o.ElectionTimeout = time.Second // who owns a slot of the fast tier is to keep it on a busy machine
	}})
	ctx, cancel := context.WithTimeout(t.Context(), testenv.Patience)
	t.Cleanup(cancel)
	for name, try := range map[string]func(context.Context, *testing.T, *locktest.Cluster){
		"http": tryHTTP, "river": tryRiver, "pgx": tryPgx, "cache": tryCache, "ten": tryTen,
		"skipped": trySkipped, "snowflake": trySnowflake, "command": tryCommand, "fencing": tryFencing,
	} {
		t.Run(name, func(t *testing.T) {
			try(ctx, t, cluster)
		})
	}
}

// get returns the status of a request to a handler.
func get(ctx context.Context, h http.Handler) int {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodGet, "/anna", nil))
	return w.Code
}

func tryHTTP(ctx context.Context, t *testing.T, c *locktest.Cluster) {
	var inside atomic.Int32
	var requests errgroup.Group
	for i := range 9 {
		h := oneAtATime(c.Node(uint64(i%3+1)), func(r *http.Request) string { return "cart" + r.URL.Path },
			http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				_, token, ok := httpfence.FromContext(r.Context())
				if inside.Add(1) > 1 || !ok || token.IsZero() {
					panic("two at once, or no token")
				}
				inside.Add(-1)
			}))
		requests.Go(func() error {
			if status := get(ctx, h); status != http.StatusOK {
				return errors.New(http.StatusText(status))
			}
			return nil
		})
	}
	require.NoError(t, requests.Wait())
	gone, leave := context.WithCancel(ctx)
	leave()
	require.Equal(t, 499, get(gone, oneAtATime(c.Node(1), func(*http.Request) string { return "x" }, nil)))
}

func tryRiver(ctx context.Context, t *testing.T, c *locktest.Cluster) {
	began, end := make(chan struct{}), make(chan struct{})
	first := &invoiceWorker{node: c.Node(1), invoice: func(context.Context, string, fencing.Token) error {
		close(began)
		<-end
		return nil
	}}
	second := &invoiceWorker{node: c.Node(2), invoice: func(context.Context, string, fencing.Token) error { return nil }}
	river.AddWorker(river.NewWorkers(), first)
	job := &river.Job[invoiceArgs]{Args: invoiceArgs{Customer: "anna"}}
	done := make(chan error, 1)
	go func() { done <- first.Work(ctx, job) }()
	<-began
	var snoozed *river.JobSnoozeError
	require.ErrorAs(t, second.Work(ctx, job), &snoozed)
	close(end)
	require.NoError(t, <-done)
	require.NoError(t, second.Work(ctx, job))
}

func TestRiverJobKeepsItsAttemptsInAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := locktest.New(t, locktest.Config{Replicas: 3})
		worker := &invoiceWorker{node: c.Node(1), invoice: func(context.Context, string, fencing.Token) error { return nil }}
		job := &river.Job[invoiceArgs]{Args: invoiceArgs{Customer: "anna"}}
		require.NoError(t, worker.Work(t.Context(), job))
		require.NoError(t, c.Crash(2, 3))
		var snoozed *river.JobSnoozeError
		require.ErrorAs(t, worker.Work(t.Context(), job), &snoozed)
	})
}

type syncMap struct{ sync.Map }

func (m *syncMap) Get(key string) (string, bool) {
	value, ok := m.Load(key)
	if !ok {
		return "", false
	}
	return value.(string), true
}

func (m *syncMap) Set(key, value string) { m.Store(key, value) }

func tryCache(ctx context.Context, t *testing.T, c *locktest.Cluster) {
	var built atomic.Int32
	var shared syncMap
	var callers errgroup.Group
	for i := range 30 {
		callers.Go(func() error {
			value, err := cached(ctx, c.Node(uint64(i%3+1)), &shared, "products", func(context.Context) (string, error) {
				built.Add(1)
				return "apples", nil
			})
			if value != "apples" {
				return errors.Join(err, errors.New("not apples"))
			}
			return err
		})
	}
	require.NoError(t, callers.Wait())
	require.EqualValues(t, 1, built.Load())
}

func tryTen(ctx context.Context, t *testing.T, c *locktest.Cluster) {
	inside, end := make(chan struct{}), make(chan struct{})
	var callers errgroup.Group
	for i := range 11 {
		callers.Go(func() error {
			return atMostTen(ctx, c.Node(uint64(i%3+1)), func(context.Context) error {
				inside <- struct{}{}
				<-end
				return nil
			})
		})
	}
	for range 10 {
		<-inside
	}
	info, err := c.Node(1).Describe(ctx, "bank api")
	require.NoError(t, err)
	require.Len(t, info.Holders, 10)
	close(end)
	<-inside
	require.NoError(t, callers.Wait())
}

func trySkipped(ctx context.Context, t *testing.T, c *locktest.Cluster) {
	runs := 0
	for i := range 3 { // one after the other, as by clocks that differ
		require.NoError(t, unlessRunning(ctx, c.Node(uint64(i+1)), "report", func(context.Context) error {
			runs++
			return nil
		}))
	}
	require.Equal(t, 1, runs)
}

func trySnowflake(ctx context.Context, t *testing.T, c *locktest.Cluster) {
	now, ids := time.Now(), map[int64]bool{}
	for i := range 3 {
		m, err := machine(ctx, c.Node(uint64(i+1)))
		require.NoError(t, err)
		id, err := snowflake(m, now, 0)
		require.NoError(t, err)
		ids[id] = true
		late, err := snowflake(m, time.Date(2090, time.January, 1, 0, 0, 0, 0, time.UTC), 4095)
		require.NoError(t, err)
		require.Positive(t, late)
		defer func() {
			require.NoError(t, m.Release(ctx))
			_, err = snowflake(m, now, 1)
			require.ErrorIs(t, err, quorumlock.ErrNotHeld)
		}()
	}
	require.Len(t, ids, 3)
}

func tryCommand(ctx context.Context, t *testing.T, c *locktest.Cluster) {
	require.NoError(t, runAlone(ctx, c.Node(1), "go", "version"))
	require.Error(t, runAlone(ctx, c.Node(1), "go", "no such command"))
}
