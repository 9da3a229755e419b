package dashboard

import (
	"bufio"
	"context"
	"encoding/json"
	"iter"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/sessions"
)

// follow opens a stream and returns the next change of it.
func follow(t *testing.T, ctx context.Context, server *httptest.Server, target string) func() (api.Change, bool) {
	t.Helper()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, server.URL+target, nil)
	require.NoError(t, err)
	answer, err := server.Client().Do(r)
	require.NoError(t, err)
	t.Cleanup(func() { _ = answer.Body.Close() })
	require.Equal(t, "text/event-stream", answer.Header.Get("Content-Type"))
	lines := bufio.NewScanner(answer.Body)
	return func() (c api.Change, ok bool) {
		for lines.Scan() {
			if data, is := strings.CutPrefix(lines.Text(), "data: "); is {
				require.NoError(t, json.Unmarshal([]byte(data), &c))
				return c, true
			}
		}
		return c, false
	}
}

// current has goleak ignore the goroutines that are there now, and those of connections between replicas, which are made when
// another one leads.
func current() []goleak.Option {
	return []goleak.Option{
		goleak.IgnoreCurrent(),
		goleak.IgnoreAnyFunction("github.com/quorumlock/quorumlock/internal/engine/peer.(*Transport).serve"),
		goleak.IgnoreAnyFunction("github.com/quorumlock/quorumlock/internal/engine/peer.(*Conn).readAcks"),
		goleak.IgnoreAnyFunction("github.com/lni/dragonboat/v4/internal/transport.(*Transport).processMessages"),
	}
}

// A change of a name that matches is told, others are not, and nothing is left when
// the browser goes.
func TestLiveChanges(t *testing.T) {
	withReplicas(t, 3, func(t *testing.T, nodes []*quorumlock.Node) {
		h := newHandler(nodes[0], Options{MaxWatchers: 1})
		before := current()
		h.flushInterval = 5 * time.Millisecond
		server := serveInMemory(t, h)
		ctx, leave := context.WithTimeout(t.Context(), patience)
		next := follow(t, ctx, server, "/events?prefix=live/")
		c, ok := next()
		require.True(t, ok)
		require.Equal(t, "synced", c.Kind)

		w := get(h, "/events")
		require.Equal(t, http.StatusServiceUnavailable, w.Code, "more than are allowed")

		take(t, nodes[2], "not live")
		hold := take(t, nodes[1], "live/<b>\n\ndata: x")
		c, _ = next()
		require.Equal(t, "granted", c.Kind)
		require.Equal(t, "live/<b>\n\ndata: x", c.Name)
		require.Equal(t, "owner-2", c.Owner)
		require.Equal(t, hold.Token().String(), c.Token)
		require.NoError(t, nodes[0].Admin().ForceRelease(ctx, hold.Name(), hold.Token(), quorumlock.Audit{By: "ann", Reason: "test"}))
		c, _ = next()
		require.Equal(t, "lost", c.Kind)
		require.Contains(t, c.Cause, "ann")

		leave()
		_, ok = next()
		require.False(t, ok)
		server.Close() // waits until the handler has returned
		require.Zero(t, h.streamLimiter.active)
		require.NoError(t, goleak.Find(before...))
	})
}

// A server that shuts down does not wait for the pages of live changes.
func TestLiveEndsWithTheServer(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, nodes []*quorumlock.Node) {
		h := newHandler(nodes[0], Options{})
		server := serveInMemory(t, h)
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		for range 2 { // both end
			next := follow(t, ctx, server, "/events")
			_, ok := next()
			require.True(t, ok)
		}
		require.NoError(t, server.Config.Shutdown(ctx))
	})
}

// When the node closes, the stream says so and ends.
func TestLiveEndsWithTheNode(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, nodes []*quorumlock.Node) {
		lone := nodes[0]
		server := serveInMemory(t, New(lone, Options{}))
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		next := follow(t, ctx, server, "/events")
		c, _ := next()
		require.Equal(t, "synced", c.Kind)
		require.NoError(t, lone.Close())
		c, _ = next()
		require.Equal(t, "ended", c.Kind)
		_, ok := next()
		require.False(t, ok)
	})
}

// More than a browser can show is counted and not sent; a loss is sent sooner than others.
func TestFeedLeavesOutTheRest(t *testing.T) {
	var f eventBuffer
	shared := quorumlock.Event{Kind: quorumlock.EventGranted, Name: "a", Session: sessions.ID{Replica: 1, Epoch: 1, Seq: 1}, Token: 7}
	for range maxEventsPerFlush + 10 {
		f.add(shared)
	}
	f.add(quorumlock.Event{Kind: quorumlock.EventLost, Name: "b", Cause: quorumlock.ErrSessionExpired})
	f.add(quorumlock.Event{Kind: quorumlock.EventSnapshot})
	changes, err := f.drain()
	require.NoError(t, err)
	require.Len(t, changes, maxEventsPerFlush+2)
	require.Equal(t, "1.1.1", changes[0].Session)
	require.Equal(t, "lost", changes[maxEventsPerFlush].Kind)
	require.Equal(t, 10, changes[maxEventsPerFlush+1].Count)
	changes, _ = f.drain()
	require.Empty(t, changes)
	for range 10 * maxEventsPerFlush {
		f.add(quorumlock.Event{Kind: quorumlock.EventLost})
	}
	changes, _ = f.drain()
	require.Len(t, changes, 4*maxEventsPerFlush+1)
}

// A page of live changes can be limited to a kind and an owner, also of a session that is gone.
func TestLiveChangesOfAKindAndAnOwner(t *testing.T) {
	withReplicas(t, 3, func(t *testing.T, nodes []*quorumlock.Node) {
		h := newHandler(nodes[0], Options{})
		h.flushInterval = 5 * time.Millisecond
		server := serveInMemory(t, h)
		ctx, leave := context.WithTimeout(t.Context(), patience)
		defer leave()
		next := follow(t, ctx, server, "/events?prefix=kind/&kind=lost&owner=filtered")
		c, _ := next()
		require.Equal(t, "synced", c.Kind)
		seen, over := iter.Pull2(nodes[0].Watch(ctx, "kind/"))
		defer over()
		begun, _, _ := seen()
		require.Equal(t, quorumlock.EventSynced, begun.Kind)
		for i, owner := range []string{"another", "filtered"} {
			s, err := nodes[1].OpenSession(ctx, quorumlock.Owner(owner))
			require.NoError(t, err)
			_, err = s.Acquire(ctx, []string{"kind/1", "kind/2"}[i])
			require.NoError(t, err)
			for e := (quorumlock.Event{}); e.Owner != owner; { // once one watch has named the owner of a change, each does
				var ok bool
				e, err, ok = seen()
				require.True(t, ok)
				require.NoError(t, err)
			}
			require.NoError(t, nodes[2].Admin().ForceClose(ctx, s.ID(), quorumlock.Audit{By: "ann", Reason: "stuck"}))
		}
		c, ok := next()
		require.True(t, ok)
		require.Equal(t, []string{"lost", "kind/2", "filtered"}, []string{c.Kind, c.Name, c.Owner})
		page := get(h, "/live?kind=lost").Body.String()
		require.Contains(t, page, "<option selected>lost</option>")
	})
}
