package main

import (
	"encoding/json"
	"io"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/locktest"
)

func TestYieldSaysWhatHappened(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		n := testcluster.Locktest(t, locktest.Config{Replicas: 1}).Node(1)
		url := serve(t, n).URL
		stubborn, err := n.Acquire(soon(t), "-a b")
		require.NoError(t, err)
		code, out, errs := tried(t, "yield", "-url", url, "-wait", "10ms", "--", "-a b")
		require.Zero(t, code, errs)
		require.NotContains(t, out, "done")
		require.Contains(t, out, "not released: '-a b' is still held by")
		require.Contains(t, out, "quorumlock force-release -- '-a b' "+stubborn.Token().String()+"\n")
		code, out, errs = tried(t, "yield", "-url", url, "-json", "-wait", "0s", "--", "-a b")
		require.Zero(t, code, errs)
		var result api.Done
		require.NoError(t, json.Unmarshal([]byte(out), &result))
		require.Equal(t, api.Done{Done: "request-yield", Outcome: "held"}, result)

		// The only candidate is elected again, which is a new hold of the same session.
		polite, err := n.Acquire(soon(t), "polite")
		require.NoError(t, err)
		again := make(chan error, 1)
		go func() {
			_, err := n.Acquire(soon(t), "polite")
			again <- err
		}()
		awaitOutput(t, "1 waiting", "lock", "-url", url, "polite")
		requests, released := polite.YieldRequests(), make(chan error, 1)
		go func() {
			<-requests
			released <- polite.Release(soon(t))
		}()
		code, out, errs = tried(t, "yield", "-url", url, "-wait", "1h", "polite")
		require.Zero(t, code, errs)
		require.Regexp(t, "done: request-yield: the hold of .* on polite has ended; it is now held by", out)
		require.NoError(t, <-released)
		require.NoError(t, <-again)

		code, _, _ = tried(t, "yield", "-url", url, "free")
		require.Equal(t, exitFailed, code)
		code, _, _ = tried(t, "yield", "-url", url, "-wait", "-1s", "polite")
		require.Equal(t, exitUsage, code)
	})
}

// A holder that loses the lock meanwhile has not complied.
func TestYieldTellsALossFromARelease(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		n := testcluster.Locktest(t, locktest.Config{Replicas: 1}).Node(1)
		hold, err := n.Acquire(soon(t), "a", quorumlock.LockDelay(time.Hour))
		require.NoError(t, err)
		requests, forced := hold.YieldRequests(), make(chan error, 1)
		go func() {
			<-requests
			forced <- n.Admin().ForceRelease(soon(t), "a", hold.Token(), quorumlock.Audit{By: "another operator", Reason: "stuck"})
		}()
		code, out, errs := tried(t, "yield", "-url", serve(t, n).URL, "-wait", "1h", "a")
		require.Zero(t, code, errs)
		require.Regexp(t, "^not released: .* has lost a, and may still be working", out)
		require.NoError(t, <-forced)
	})
}

// A stale answer that lacks the holder is no proof of a release.
func TestYieldAdmitsAnUnknownResult(t *testing.T) {
	t.Parallel()
	s := newServer(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, `{"done":"request-yield","stale":true}`)
	}))
	code, out, errs := tried(t, "yield", "-url", s.URL, "a")
	require.Zero(t, code, errs)
	require.Contains(t, out, "the result is unknown: there is no quorum")
	require.Empty(t, errs)
}
