package server

import (
	"context"
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/machine"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// newTestServer returns a server without groups.
func newTestServer() *Server {
	return &Server{Env: proc.New(proc.Config{Clock: clock.New(), ElectionTimeout: time.Second})}
}

// What the application could not decide before the link ended was not denied.
func TestEndOfALinkIsNoDenial(t *testing.T) {
	caller := &link.Caller{Authorize: func(ctx context.Context, _, _ string) error {
		<-ctx.Done()
		return ctx.Err()
	}}
	srv := newTestServer()
	cc := srv.newClientConn(t.Context(), caller, nil)
	cc.writing = true // nobody reads
	cc.reportPendingAuth(protocol.RequestRejection{}, []*link.Decision{cc.authorizer.Submit(link.VerbAcquire, "a")})
	require.Len(t, cc.outbox, 1, "it is late")
	cc.cancel(errConnReplaced)
	cc.wg.Wait()
	require.Empty(t, cc.outbox)
}

// A replica that cannot answer since the link ended says so: an answer without holders would be that of a free lock.
func TestQueryOverALinkThatEnds(t *testing.T) {
	cc := &clientConn{srv: newTestServer(), caller: new(link.Caller), writing: true}
	cc.ctx, cc.cancel = context.WithCancelCause(t.Context())
	cc.cancel(errConnReplaced)
	for _, q := range []protocol.Query{{Kind: protocol.QueryLock, Name: "a"}, {Kind: protocol.QuerySessions}} {
		require.True(t, cc.runQuery(cc.ctx, q).ServerFailed)
	}
}

// One renewal of a client may be lost: the next one is acknowledged before the client gives its link up.
func TestRenewalOfAClientMayBeLost(t *testing.T) {
	const election = time.Second
	for ttl := 5 * election; ttl < 100*election; ttl += election / 2 {
		round := protocol.RenewalBatchDelay(ttl, election)
		require.Less(t, round, election, "or it is sent again although it is under way")
		require.LessOrEqual(t, sessions.RenewEvery(ttl)+election+round, ttl/2, "TTL %v", ttl)
	}
	require.Equal(t, election/4, protocol.RenewalBatchDelay(time.Millisecond, election), "or each renewal is an entry of its own")
}

// recordingStream is the replica's end of a link that notes what is sent over it.
type recordingStream struct {
	link.Stream
	frames [][]byte
}

func (s *recordingStream) Send(frame []byte) error {
	s.frames = append(s.frames, frame)
	return nil
}

// A link may end while the effects of an entry are told. The client would take those that it misses for requests that were left out
// of its batch, and ask for them again.
func TestLinkThatEndsTellsNoPartOfAnEntry(t *testing.T) {
	for _, ends := range []bool{false, true} {
		srv, to := newTestServer(), new(recordingStream)
		cc := srv.newClientConn(t.Context(), new(link.Caller), to)
		srv.Mu.Lock()
		cc.enqueueNoticeLocked(&wire.Notice{Kind: uint8(lockfsm.BatchApplied), N: 1})
		if ends {
			cc.cancel(errs.ErrClosed)
		}
		cc.enqueueNoticeLocked(&wire.Notice{Kind: uint8(lockfsm.Granted), RequestSeq: 1})
		srv.Mu.Unlock()
		cc.wg.Wait()
		require.Equal(t, ends, len(to.frames) == 0)
	}
}

func TestLongBatchesLetShortOnesPass(t *testing.T) {
	g := &proposer{serverGroup: &serverGroup{srv: newTestServer()}}
	a, b, c := &clientConn{}, &clientConn{}, &clientConn{}
	add := func(of *clientConn, size int) clientEntry {
		r := clientEntry{of, make([]byte, size)}
		g.pending = append(g.pending, r)
		return r
	}
	a1, a2, b1, a3, c1, c2 := add(a, limits.MaxClientEntry), add(a, limits.MaxClientEntry), add(b, 10), add(a, 10), add(c, limits.MaxBatchBytes-100), add(c, 100)
	require.Equal(t, []clientEntry{a1, b1, c1}, g.nextBundle())
	require.Equal(t, []clientEntry{a2, a3, c2}, g.nextBundle(), "in the order in which each client said them")
	require.Empty(t, g.nextBundle())
	require.Equal(t, -1, g.senders)
}

// Thousands of readers of the state machine would leave the log no turn at its lock.
func TestCheckOfAnEntrysVersionDoesNotWaitForTheLog(t *testing.T) {
	m := machine.New(wire.Version)
	g := &serverGroup{Group: &local.Group{Group: &session.Group{Machine: m}}}
	require.True(t, g.acceptsVersion(wire.BaseVersion))
	require.False(t, g.acceptsVersion(wire.Version))

	m.Apply([]raft.Entry{{Index: 1, Cmd: wire.AppendEntryWithMinVersion(wire.Version, nil, &wire.Entry{Replica: 1, Epoch: 1})}})
	require.True(t, g.acceptsVersion(wire.Version))
	require.False(t, g.acceptsVersion(wire.Version+1))
	m.Update(func() { require.True(t, g.acceptsVersion(wire.Version)) })
}
