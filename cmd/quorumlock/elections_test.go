package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/locktest"
)

// startPods starts a cluster whose nodes all run program until the test ends, and returns the URLs of their dashboards.
func startPods(t *testing.T, count int, program func(context.Context, *quorumlock.Node) error) (urls []string) {
	c := testcluster.Locktest(t, locktest.Config{Replicas: count, Options: func(o *quorumlock.Options) { o.Owner = fmt.Sprint("web-", o.ReplicaID) }})
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	for id := range uint64(count) {
		n := c.Node(id + 1)
		running.Go(func() { _ = program(t.Context(), n) }) // ends with the context
		urls = append(urls, serve(t, n).URL)
	}
	return urls
}

// spreadOf returns a program that spreads keys under "tenant/". A key for which start returns nil goes on running.
func spreadOf(keys []string, start func(key string) error) func(context.Context, *quorumlock.Node) error {
	return func(ctx context.Context, n *quorumlock.Node) error {
		list := func(context.Context) ([]string, error) { return keys, nil }
		return election.Spread(ctx, n, "tenant/", list, func(ctx context.Context, key string, _ *election.Term) error {
			err := start(key)
			if err == nil {
				<-ctx.Done()
			}
			return err
		})
	}
}

// succeeding runs the tool, requires the exit code 0, and returns the output.
func succeeding(t *testing.T, args ...string) string {
	t.Helper()
	code, out, errs := tried(t, args...)
	require.Zero(t, code, "%q: %s%s", args, out, errs)
	return out
}

func readElection(t *testing.T, url, name string) (e api.Election) {
	t.Helper()
	require.NoError(t, json.Unmarshal([]byte(succeeding(t, "election", "-json", "-url", url, name)), &e))
	return e
}

// awaitElection polls slowly, because each read of a key writes to the log.
func awaitElection(t *testing.T, url, name string, isReached func(api.Election) bool) api.Election {
	t.Helper()
	for deadline := time.Now().Add(5 * time.Minute); ; <-time.After(time.Second) {
		e := readElection(t, url, name)
		if isReached(e) {
			return e
		}
		require.True(t, time.Now().Before(deadline), "%+v", e)
	}
}

func isRunning(e api.Election) bool { return e.State == api.StateRunning }

func hasLongBackoff(e api.Election) bool { return time.Until(e.NextRetry) > 10*time.Second }

func offered(t *testing.T, url, commandLine, word string) (all []string) {
	own, _ := newTool(commands[findCommand("lock")], io.Discard, io.Discard)
	own.dashboardAPI.urls = stringList{url}
	own.completeArgs(soon(t), commandLine, word, func(candidate, _ string) { all = append(all, candidate) })
	return all
}

func TestFailingKeyIsFoundAndRetried(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		var isRepaired atomic.Bool
		repaired := make(chan time.Time, 1)
		urls := startPods(t, 3, spreadOf(append(many("ok", 20), "acme", "zeta"), func(key string) error {
			switch {
			case key == "acme" && isRepaired.Load():
				repaired <- time.Now()
			case !strings.HasPrefix(key, "ok"):
				return errors.New("no database for " + key)
			}
			return nil
		}))
		awaitElection(t, urls[0], "tenant/acme", hasLongBackoff)
		for _, url := range urls {
			require.Regexp(t, `^NAME .* ERROR\ntenant/acme +failing +web-\d .* no database for acme\ntenant/zeta .*\n$`, succeeding(t, "failing", "-url", url))
			require.Regexp(t, `(?s)^Keys and singletons that do not run: 2\n.*no database for acme.*HEALTH.*TERM +APPLIED[^\n]*\n[^\n]*\n$`,
				succeeding(t, "status", "-url", url))
		}
		url := urls[1]
		require.Regexp(t, `^NAME .*\ntenant/zeta .*\n$`, succeeding(t, "failing", "-url", url, "-find", "for zeta "))
		require.Regexp(t, `^NAME .*\n$`, succeeding(t, "failing", "-url", url, "other/"))
		require.Regexp(t, `^NAME .*\ntenant/acme .* failing .*no database for acme\n$`, succeeding(t, "elections", "-url", url, "-find", "acme"))
		require.Regexp(t, `(?s)\nfailing: .*quorumlock election tenant/acme\n$`, succeeding(t, "lock", "-url", url, "tenant/acme"))
		require.Equal(t, []string{"tenant/acme", "tenant/zeta"}, offered(t, url, "retry", ""))
		require.Equal(t, []string{"tenant/"}, offered(t, url, "election", ""))
		require.Equal(t, []string{"tenant/acme"}, offered(t, url, "election", "tenant/a"))

		waiting := awaitElection(t, url, "tenant/acme", hasLongBackoff)
		require.Regexp(t, `(?s)state: +failing\n.*last error: +no database for acme\n.*next retry: .*\(in .*quorumlock retry tenant/acme\n$`,
			succeeding(t, "election", "-url", url, "tenant/acme"))
		isRepaired.Store(true)
		require.Regexp(t, `(?s)^done: retry.*after about 10 s.*quorumlock election tenant/acme\n$`, succeeding(t, "retry", "-url", url, "tenant/acme"))
		require.Greater(t, waiting.NextRetry.Sub(<-repaired), 5*time.Second)
		awaitElection(t, url, "tenant/acme", func(e api.Election) bool { return e.NextRetry.IsZero() })
		require.Regexp(t, `(?s)state: +failing\n.*A new attempt is running.*after about 10 s`, succeeding(t, "election", "-url", url, "tenant/acme"))
		awaitElection(t, url, "tenant/acme", isRunning)

		code, _, errs := tried(t, "retry", "-url", url, "tenant/ok")
		require.Equal(t, exitFailed, code)
		require.Contains(t, errs, "409")
		require.Regexp(t, `(?s)state: +unknown\n.*quorumlock elections -find acme\n$`, succeeding(t, "election", "-url", url, "acme"))
	})
}

func TestSingletonThatFailsOnAllPodsIsShown(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		urls := startPods(t, 3, func(ctx context.Context, n *quorumlock.Node) error {
			return election.Run(ctx, n, "mailer", func(context.Context, *election.Term) error { return errors.New("no mail server") })
		})
		awaitElection(t, urls[0], "mailer", hasLongBackoff)
		for _, command := range []string{"elections", "failing", "status"} {
			require.Regexp(t, `\nmailer .*failing .*no mail server\n`, succeeding(t, command, "-url", urls[2]))
		}
		code, _, errs := tried(t, "yield", "-url", urls[1], "mailer")
		require.Equal(t, exitFailed, code)
		require.Regexp(t, `not held\nNext step: No process runs it.*\n    quorumlock election mailer\n$`, errs)
		before := readElection(t, urls[1], "mailer")
		succeeding(t, "retry", "-url", urls[1], "mailer")
		awaitElection(t, urls[1], "mailer", func(e api.Election) bool { return e.Attempts > before.Attempts })
		require.True(t, time.Now().Before(before.NextRetry), "the backoff must have ended early")
	})
}

func TestYieldMovesAKey(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		url := startPods(t, 3, spreadOf([]string{"acme"}, func(string) error { return nil }))[0]
		awaitElection(t, url, "tenant/acme", func(e api.Election) bool { return isRunning(e) && time.Since(e.RunningSince) > time.Minute })
		from := readElection(t, url, "tenant/acme")
		out := succeeding(t, "yield", "-url", url, "tenant/acme")
		to := readElection(t, url, "tenant/acme")
		require.NotEqual(t, from.Owner, to.Owner)
		require.Equal(t, fmt.Sprintf("done: request-yield: tenant/acme has moved from %s to %s, with token %s\n", from.Owner, to.Owner, to.Token), out)
	})
}

func TestYieldExplainsAKeyThatStays(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		url := startPods(t, 1, spreadOf([]string{"acme"}, func(string) error { return nil }))[0]
		awaitElection(t, url, "tenant/acme", isRunning)
		out := succeeding(t, "yield", "-url", url, "tenant/acme")
		require.Contains(t, out, "still held by web-1, 30s after the request.\nA key stays if no other process accepts keys")
		require.NotContains(t, out, "election.Yield")
	})
}

func TestYieldExplainsAKeyThatComesBack(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		url := startPods(t, 3, func(ctx context.Context, n *quorumlock.Node) error {
			return spreadOf([]string{fmt.Sprint(n.Status().ReplicaID)}, func(string) error { return nil })(ctx, n)
		})[0]
		awaitElection(t, url, "tenant/2", func(e api.Election) bool { return isRunning(e) && time.Since(e.RunningSince) > time.Minute })
		require.Contains(t, succeeding(t, "yield", "-url", url, "tenant/2"), "not moved: the term of tenant/2 has ended, but web-2 has taken the key again")
	})
}
