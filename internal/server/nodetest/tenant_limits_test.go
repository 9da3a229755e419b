package server_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/server"
	"github.com/quorumlock/quorumlock/internal/server/tenant"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/sessions"
)

// A client that repeats itself, or numbers its batches as it likes, loses its link, and nobody else notices.
func TestFloodOfUselessBatchesIsCutOff(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		ctx, honest := simtest.Soon(t), client()
		h, err := honest.Acquire(ctx, "job")
		require.NoError(t, err)
		for what, number := range map[string]func(i int) uint64{
			"the same batch again":    func(int) uint64 { return 1 },
			"a batch from the future": func(i int) uint64 { return uint64(1e6 + i) },
			"a batch that overflows":  func(int) uint64 { return 1<<64 - 1 },
		} {
			l.Mu.Lock()
			l.Ends = nil
			l.Mu.Unlock()
			liar := client()
			_, err := liar.Acquire(ctx, what)
			require.NoError(t, err)
			l.Mu.Lock()
			end := l.Last
			l.Mu.Unlock()
			sent := 0
			for ; sent < 10*server.MaxNoopBatches; sent++ {
				e := wire.Entry{Replica: probe.Self(liar).Replica, Epoch: 1, Batch: number(sent), Commands: []wire.Command{{Op: wire.Close, Session: 99}}}
				if end.Send(protocol.GroupFrame(protocol.FrameEntry, 0, wire.AppendEntry(nil, &e))) != nil {
					break
				}
			}
			testenv.Eventually(t, what+" ends the link", func() bool {
				l.Mu.Lock()
				defer l.Mu.Unlock()
				return errors.Is(errors.Join(l.Ends...), server.ErrNoopBatches)
			})
			require.NoError(t, liar.Close())
		}
		require.NoError(t, h.Validate(ctx))
		simtest.GoesOn(t, l.Nodes)
	})
}

// What many clients say at once shares an entry of the log, unless that takes no time.
func TestClientsShareEntries(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, s *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		l.Way.SetReachable(1)
		var clients []*quorumlock.Node
		for range 30 {
			clients = append(clients, client())
			require.NoError(t, clients[len(clients)-1].Ready(simtest.Soon(t)))
		}
		var most atomic.Int64 // batches in one entry
		s.Alter(func() {
			s.Committed = func(entry []byte) {
				batches := int64(0)
				for _, b := range wire.Unbundle(nil, entry) {
					var e wire.Entry
					if wire.DecodeEntry(b, &e) == nil && sessions.IsClient(e.Replica) {
						batches++
					}
				}
				most.Store(max(batches, most.Load()))
			}
		})
		for range 50 {
			var calls sync.WaitGroup
			for i, c := range clients {
				calls.Go(func() {
					require.NoError(t, c.Do(simtest.Soon(t), fmt.Sprint(i), func(context.Context, fencing.Token) error { return nil }))
				})
			}
			if calls.Wait(); most.Load() > 10 {
				return
			}
		}
		t.Errorf("no entry had more than %d batches", most.Load())
	})
}

// A client that says it has no TTL to speak of is refused, and stays in no state for ever.
func TestClientWithoutTTL(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		stream, err := l.Dial(t.Context())
		require.NoError(t, err)
		require.NoError(t, stream.Send(protocol.JSONFrame(protocol.FrameHello, protocol.Hello{Secret: make([]byte, 32), TTL: time.Microsecond, Level: wire.Version, Revision: protocol.Revision})))
		_, _ = stream.Receive()
		stream.Close()
		simtest.Elapse(2 * time.Minute)
		probe.View(l.Nodes[1], 0, func(state lockfsm.View) {
			for p := range state.Registry().Processes() {
				require.False(t, sessions.IsClient(p.Replica))
			}
		})
	})
}

// However many links end for the same reason, the log has a few lines about them.
func TestComplaintsAboutClientsAreFew(t *testing.T) {
	lines := new(lineCounter)
	simtest.RunWith(t, func(o *quorumlock.Options, _ func() time.Duration) { o.Logger = slog.New(lines) }, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node, _ func(time.Duration)) {
		l := simtest.NewLinks(nodes)
		l.Way.SetReachable(1)
		for range 1000 {
			stream, err := l.Dial(t.Context())
			require.NoError(t, err)
			require.NoError(t, stream.Send([]byte("garbage")))
			_, err = stream.Receive()
			require.Error(t, err)
		}
		l.Serving.Wait()
		synctest.Wait()
		require.Greater(t, int(lines.n.Load()), 1)
		require.Less(t, int(lines.n.Load()), 20)
	})
}

// A lineCounter counts what a log says of clients.
type lineCounter struct{ n atomic.Int32 }

func (c *lineCounter) Enabled(context.Context, slog.Level) bool { return true }

func (c *lineCounter) WithAttrs([]slog.Attr) slog.Handler { return c }

func (c *lineCounter) WithGroup(string) slog.Handler { return c }

func (c *lineCounter) Handle(_ context.Context, r slog.Record) error {
	if strings.Contains(r.Message, "client") {
		c.n.Add(1)
	}
	return nil
}

// A replica that is full sends clients of whoever has most of them elsewhere. These keep what they hold.
func TestFullReplicaIsShared(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, s *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		ctx := simtest.Soon(t)
		var ways []*lab.Route
		as := func(ctx context.Context, name string) (*quorumlock.Node, error) {
			own := simtest.NewLinks(l.Nodes)
			own.Caller = link.Caller{Name: name, MaxClients: 4}
			own.Way.SetReachable(1)
			ways = append(ways, own.Way)
			c, err := simtest.OpenClient(ctx, quorumlock.Options{}, own.Dial)
			if err == nil {
				t.Cleanup(func() { require.NoError(t, c.Close()) })
			}
			return c, err
		}
		var holds []*quorumlock.Hold
		acquire := func(name, lock string) {
			c, err := as(ctx, name)
			require.NoError(t, err)
			h, err := c.Acquire(ctx, lock)
			require.NoError(t, err)
			holds = append(holds, h)
		}
		for i := range 4 {
			acquire("greedy", fmt.Sprint(i))
		}
		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, err := as(short, "greedy")
		require.ErrorIs(t, err, quorumlock.ErrNoQuorum)
		require.ErrorContains(t, err, server.ErrFull.Error())

		acquire("modest", "modest")
		for _, way := range ways {
			way.SetReachable(2, 3) // for the one that had to go
		}
		simtest.Elapse(2 * quorumlock.DefaultSessionTTL)
		for _, h := range holds {
			require.NoError(t, h.Validate(ctx))
		}
		require.Equal(t, 4, l.Nodes[1].Stats().Links)
		require.Equal(t, 3, server.ProbeTenants(probe.Parts(l.Nodes[1]).Server)["greedy"].Links)
	})
}

func TestRejectedTenantIsForgotten(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		connect := func(name string) (*quorumlock.Node, error) {
			own := simtest.NewLinks(l.Nodes)
			own.Caller = link.Caller{Name: name, MaxClients: 1}
			own.Way.SetReachable(1)
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			return simtest.OpenClient(ctx, quorumlock.Options{}, own.Dial)
		}
		admitted, err := connect("admitted")
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, admitted.Close()) })
		_, err = connect("rejected")
		require.ErrorContains(t, err, server.ErrFull.Error())

		simtest.Elapse(2 * tenant.EnrollmentBurst / tenant.EnrollmentsPerSecond * time.Second)
		tenants := server.ProbeTenants(probe.Parts(l.Nodes[1]).Server)
		require.Contains(t, tenants, "admitted")
		require.NotContains(t, tenants, "rejected")
	})
}

// The clients of one name share its quotas, also after their links have moved.
func TestQuotasOfClients(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		ctx := simtest.Soon(t)
		l.Cut(1)
		l.Caller = link.Caller{Name: "payouts", Quotas: []quorumlock.Quota{{Prefix: "few/", Holds: 3}, {Prefix: "slow/", Rate: 1, Burst: 2}, {Prefix: "own/", Holds: 1, PerSession: true}}}
		a, b := client(), client()
		refused := func(c *quorumlock.Node, bound string, names ...string) *quorumlock.QuotaError {
			_, err := c.AcquireAll(ctx, names)
			var over *quorumlock.QuotaError
			require.ErrorAs(t, err, &over)
			require.Equal(t, bound, over.Bound)
			require.True(t, quorumlock.Retryable(err))
			return over
		}
		first, err := a.AcquireAll(ctx, []string{"few/1", "few/2", "other"})
		require.NoError(t, err)
		second, err := b.Acquire(ctx, "few/3")
		require.NoError(t, err)
		_ = refused(a, quorumlock.QuotaHolds, "few/4")
		l.Cut(2)
		require.NoError(t, first.Validate(ctx))
		require.NoError(t, second.Validate(ctx))
		_ = refused(a, quorumlock.QuotaHolds, "few/4")
		require.NoError(t, second.Release(ctx))
		_ = refused(a, quorumlock.QuotaHolds, "few/4", "few/5")
		second, err = a.Acquire(ctx, "few/4")
		require.NoError(t, err)
		require.NoError(t, first.Release(ctx))
		require.NoError(t, second.Release(ctx))

		for _, c := range []*quorumlock.Node{a, b} {
			h, err := c.Acquire(ctx, "own/"+probe.Options(c).Owner)
			require.NoError(t, err)
			_ = refused(c, quorumlock.QuotaHolds, "own/x")
			require.NoError(t, h.Release(ctx))
			require.NoError(t, c.Do(ctx, "slow/1", func(context.Context, fencing.Token) error { return nil }))
		}
		over := refused(a, quorumlock.QuotaRate, "slow/1")
		simtest.Elapse(over.RetryAfter)
		require.NoError(t, a.Do(ctx, "slow/1", func(context.Context, fencing.Token) error { return nil }))
		synctest.Wait()
		nothingCounted(l, t)
	})
}

// Who has very many locks or sessions gets no more of them, and keeps what it has.
func TestClientsWithoutQuotasAreBounded(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		ctx := simtest.Soon(t)
		l.Cut(1)
		a, b := client(), client()
		first, err := a.Acquire(ctx, "first")
		require.NoError(t, err)
		n := l.Nodes[1]
		server.ProbeLimitTenants(probe.Parts(n).Server, 8)
		var holds []*quorumlock.Hold
		for i := 0; err == nil; i++ { // beside the session of each
			var h *quorumlock.Hold
			if h, err = b.Acquire(ctx, fmt.Sprint(i)); err == nil {
				holds = append(holds, h)
			}
		}
		var over *quorumlock.QuotaError
		require.ErrorAs(t, err, &over)
		require.Equal(t, quorumlock.QuotaHolds, over.Bound)
		require.Len(t, holds, 5)
		_, err = a.AcquireAll(ctx, []string{"x", "y"})
		require.ErrorIs(t, err, quorumlock.ErrQuota)
		for _, h := range holds {
			require.NoError(t, h.Release(ctx))
		}
		simtest.Elapse(time.Second)
		_, err = a.AcquireAll(ctx, []string{"x", "y"})
		require.NoError(t, err)

		// Who is at its bound may still open a few sessions, and loses its link with more.
		server.ProbeLimitTenants(probe.Parts(n).Server, 1)
		liar := simtest.Forge(l, t)
		liar.Open(1, 1)
		require.NoError(t, l.WhyEnded(), "it needs one to begin with")
		liar.Open(2, server.GuaranteedSessions+1)
		require.ErrorIs(t, l.WhyEnded(), server.ErrFull)

		require.NoError(t, first.Validate(ctx))
	})
}

func TestSessionsOfAClientAreBounded(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		ctx, s := simtest.Soon(t), simtest.NewLog(1, 1) // one replica, since each would keep all the sessions
		nodes := s.OpenAll(t)
		l := simtest.NewLinks(nodes)
		defer l.Serving.Wait()
		defer nodes[1].Close()
		simtest.AwaitReady(t, nodes)
		l.Way.SetReachable(1)
		b, err := simtest.OpenClient(ctx, quorumlock.Options{}, l.Dial)
		require.NoError(t, err)
		defer b.Close()
		first, err := nodes[1].Acquire(ctx, "first")
		require.NoError(t, err)

		// A client counts its sessions itself.
		var opening sync.WaitGroup
		var last atomic.Pointer[quorumlock.Session]
		var opened atomic.Int64
		for range limits.MaxBatchCommands { // each batch renews all sessions, so there are few
			opening.Go(func() {
				for {
					s, err := b.OpenSession(ctx)
					if err != nil {
						require.ErrorIs(t, err, quorumlock.ErrBusy)
						return
					}
					last.Store(s)
					opened.Add(1)
				}
			})
		}
		opening.Wait()
		require.EqualValues(t, limits.MaxClientSessions, opened.Load())
		require.NoError(t, last.Load().Close(ctx))
		_, err = b.OpenSession(ctx)
		require.NoError(t, err)

		// One that does not loses its link.
		liar := simtest.Forge(l, t)
		liar.Open(1, 2*limits.MaxClientSessions)
		require.NotErrorIs(t, l.WhyEnded(), protocol.ErrMalformed)
		liar.Open(2*limits.MaxClientSessions+1, 2*limits.MaxClientSessions+1)
		require.ErrorIs(t, l.WhyEnded(), protocol.ErrMalformed)
		require.NoError(t, first.Validate(ctx))
	})
}

// nothingCounted requires that no quota is in use.
func nothingCounted(l *simtest.Links, t *testing.T) {
	for id, n := range l.Nodes {
		for name, g := range server.ProbeTenants(probe.Parts(n).Server) {
			for _, u := range g.Quotas {
				require.Zero(t, u, "%d %s", id, name)
			}
		}
	}
}
