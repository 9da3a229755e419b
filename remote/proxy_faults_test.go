package remote

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/remote/quorumlockv1"
)

// renew renews ten sessions with a lock each, every quarter of their TTL and with a deadline of 2 s. fault comes after the first
// renewals. It fails if a lease lapses, and returns how many calls failed.
func (g *proxyRig) renew(fault func()) (failed int) {
	var workers sync.WaitGroup
	var mu sync.Mutex
	for i := range 10 {
		session, until := g.open("worker", 0), time.Now()
		until = until.Add(fromMillis(g.take(session, fmt.Sprint("job/", i), 1).LeaseMs))
		workers.Go(func() {
			time.Sleep(time.Duration(i) * 250 * time.Millisecond)
			for range 5 {
				sent := time.Now()
				a, err := g.client(connect.WithGRPC()).KeepAlive(g.within(2*time.Second), &quorumlockv1.KeepAliveRequest{SessionId: session})
				assert.True(g.t, time.Now().Before(until), "the lease of session %d has lapsed: %v", i, err)
				if err == nil {
					until = sent.Add(fromMillis(a.LeaseMs))
					time.Sleep(time.Until(sent.Add(2500 * time.Millisecond)))
					continue
				}
				mu.Lock()
				failed++
				mu.Unlock()
			}
		})
	}
	time.Sleep(2400 * time.Millisecond)
	fault()
	workers.Wait()
	return failed
}

func TestProxyKeepsLeasesWithTwoIllReplicas(t *testing.T) {
	for name, fault := range replicaFaults {
		t.Run(name+" followers", func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := newProxyRig(t, nil)
				ill := g.followers()[:2]
				require.Zero(t, g.renew(func() { fault(g, ill[0]); fault(g, ill[1]) }))
			})
		})
		t.Run(name+" leader and follower", func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := newProxyRig(t, nil)
				leader, err := g.Leader(t.Context())
				require.NoError(t, err)
				follower := g.followers()[0]
				g.renew(func() { fault(g, leader); fault(g, follower) }) // an election may outlast a deadline
			})
		})
	}
	t.Run("frozen in the TLS handshake", func(t *testing.T) {
		secure := httptest.NewTLSServer(nil)
		secure.Close()
		synctest.Test(t, func(t *testing.T) {
			g := newProxyRig(t, secure)
			g.ports[1].freeze()
			g.ports[2].freeze()
			require.Zero(t, g.renew(func() {}))
		})
	})
	t.Run("frozen behind one host name", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			g := newProxyRig(t, nil, "all.test:7100")
			require.Zero(t, g.renew(func() { g.ports[1].freeze(); g.ports[2].freeze() }))
		})
	})
	t.Run("only probes are answered", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			g := newProxyRig(t, nil)
			require.Zero(t, g.renew(func() {
				g.before(func(replica uint64, r *http.Request) {
					if replica <= 2 {
						<-r.Context().Done()
					}
				})
			}))
		})
	})
}

// A fast lock is renewed by Acquire, which is not hedged, and has only half of its short lease for that.
func TestProxyKeepsAFastLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newProxyRig(t, nil)
		session := g.open("worker", 0)
		g.take(session, "fast/a", 1) // may wait for the slot to get an owner
		until := time.Now()
		first := g.take(session, "fast/a", 1)
		until = until.Add(fromMillis(first.LeaseMs))
		time.Sleep(fromMillis(first.LeaseMs) / 2)
		var once sync.Once
		g.before(func(replica uint64, _ *http.Request) {
			once.Do(func() { g.ports[replica].freeze(); g.ports[replica%5+1].freeze() })
		})
		require.Equal(t, first.Token, g.take(session, "fast/a", 1).Token)
		require.True(t, time.Now().Before(until))
	})
}

func TestProxyRemembersFailures(t *testing.T) {
	for _, name := range []string{"frozen", "cut off"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := newProxyRig(t, nil)
				describe := func() (slow int) {
					for range 70 {
						sent := time.Now()
						_, err := g.client().Describe(g.within(2*time.Second), &quorumlockv1.DescribeRequest{Name: "a"})
						require.NoError(t, err)
						if time.Since(sent) >= probeInterval {
							slow++
						}
					}
					return slow
				}
				describe()
				require.Empty(t, g.reached("probe"), "quick calls need none")
				ill := g.followers()[:2]
				heal := []func(){replicaFaults[name](g, ill[0]), replicaFaults[name](g, ill[1])}
				require.LessOrEqual(t, describe(), 1)
				time.Sleep(10 * time.Second)
				require.Zero(t, describe())

				heal[0]()
				heal[1]()
				time.Sleep(5 * time.Second)
				describe()
				synctest.Wait()
				g.reached("Describe")
				describe()
				require.Subset(t, g.reached("Describe"), ill)
			})
		})
	}
}

// A wait stays where it is for as long as its replica serves. Then it moves, and keeps its place.
func TestProxyMovesAWait(t *testing.T) {
	for name, fault := range replicaFaults {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := newProxyRig(t, nil)
				holder := g.open("holder", time.Hour)
				token := g.take(holder, "a", 1).Token
				g.reached("Acquire")
				answers := make(chan string, 2)
				for _, who := range []string{"first", "second"} {
					r := &quorumlockv1.AcquireRequest{SessionId: g.open(who, time.Hour), Name: "a", Number: 1, WaitMs: 120_000}
					go func() {
						a, err := g.client(connect.WithGRPC()).Acquire(t.Context(), r)
						answers <- fmt.Sprint(who, " ", a.GetGranted(), " ", err)
					}()
					time.Sleep(8 * time.Second)
				}
				at := g.reached("Acquire")
				require.Len(t, at, 2)
				fault(g, at[0])
				time.Sleep(5 * time.Second)
				moved := slices.DeleteFunc(g.reached("Acquire"), func(replica uint64) bool { return replica == at[0] })
				require.NotEmpty(t, moved)
				fault(g, moved[len(moved)-1])
				time.Sleep(10 * time.Second)
				_, err := g.client().Release(g.within(2*time.Second), &quorumlockv1.ReleaseRequest{SessionId: holder, Name: "a", Number: 1, Token: token})
				require.NoError(t, err)
				require.Equal(t, "first true <nil>", <-answers)
				require.Empty(t, answers)
			})
		})
	}
}

func TestProxyMovesAWatch(t *testing.T) {
	for protocol, options := range wireProtocols {
		t.Run(protocol, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := newProxyRig(t, nil)
				g.take(g.open("holder", time.Hour), "a", 1)
				events, err := g.client(options...).Watch(g.within(time.Minute), &quorumlockv1.WatchRequest{})
				require.NoError(t, err)
				defer events.Close()
				expect := func(kinds ...quorumlockv1.WatchResponse_Kind) {
					var got []quorumlockv1.WatchResponse_Kind
					for !slices.Contains(got, kinds[len(kinds)-1]) {
						require.True(t, events.Receive(), "%v", events.Err())
						got = append(got, events.Msg().Kind)
					}
					require.Equal(t, kinds, slices.Compact(got)) // a snapshot may have several parts
				}
				expect(quorumlockv1.WatchResponse_KIND_SNAPSHOT, quorumlockv1.WatchResponse_KIND_SYNCED)
				time.Sleep(10 * time.Second)
				g.take(g.open("holder", time.Hour), "b", 1)
				expect(quorumlockv1.WatchResponse_KIND_GRANTED)
				for _, fault := range []func(uint64){
					func(replica uint64) { g.ports[replica].freeze() },
					func(replica uint64) { require.NoError(t, g.Node(replica).Shutdown(t.Context())) }, // says UNAVAILABLE
				} {
					at := g.reached("Watch")
					require.Len(t, at, 1)
					fault(at[0])
					begun := time.Now()
					expect(quorumlockv1.WatchResponse_KIND_MISSED, quorumlockv1.WatchResponse_KIND_SNAPSHOT, quorumlockv1.WatchResponse_KIND_SYNCED)
					require.Less(t, time.Since(begun), 3*time.Second)
				}
				for _, server := range g.servers {
					_ = server.Close()
				}
				require.False(t, events.Receive())
				require.Equal(t, connect.CodeUnavailable, connect.CodeOf(events.Err()), events.Err())
			})
		})
	}
}

// A second copy of a Release could end the session's next hold, and one of a ClaimTick would hide that the first has won.
func TestProxySendsReleaseAndClaimTickOnce(t *testing.T) {
	calls := map[string]func(g *proxyRig, ctx context.Context, session string, n int64) error{
		"Release": func(g *proxyRig, ctx context.Context, session string, n int64) error {
			_, err := g.client().Release(ctx, &quorumlockv1.ReleaseRequest{SessionId: session, Name: fmt.Sprint(n), Number: uint64(n + 1)})
			return err
		},
		"ClaimTick": func(g *proxyRig, ctx context.Context, _ string, n int64) error {
			a, err := g.client().ClaimTick(ctx, &quorumlockv1.ClaimTickRequest{Job: "job", Run: &quorumlockv1.ClaimTickRequest_Tick{Tick: n + 1}})
			assert.Equal(g.t, err == nil, a.GetClaimed())
			return err
		},
	}
	for method, call := range calls {
		t.Run(method, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := newProxyRig(t, nil)
				session := g.open("worker", time.Hour)
				for n := range 22 {
					g.take(session, fmt.Sprint(n), uint64(n+1))
				}
				g.ports[1].freeze()
				g.ports[2].freeze()
				for n := range int64(20) {
					require.NoError(t, call(g, g.within(2*time.Second), session, n), "it goes to a replica that has just answered")
				}
				require.Len(t, g.reached(method), 20)

				g.before(func(replica uint64, _ *http.Request) {
					time.AfterFunc(1500*time.Millisecond, g.ports[replica].freeze())
				})
				require.NoError(t, call(g, t.Context(), session, 20), "a stall does not cost the answer")
				require.Len(t, g.reached(method), 1)

				g.before(func(replica uint64, _ *http.Request) { g.ports[replica].freeze() })
				err := call(g, t.Context(), session, 21)
				require.Equal(t, connect.CodeUnavailable, connect.CodeOf(err))
				require.ErrorContains(t, err, "may have taken effect")
				require.Len(t, g.reached(method), 1)
			})
		})
	}
}

// A slow replica does not cause a second session, nor a second claim that its caller knows nothing of.
func TestProxyHedgesOnlyKeepAlive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newProxyRig(t, nil)
		g.before(func(uint64, *http.Request) { time.Sleep(3 * time.Second) })
		session := g.open("worker", time.Hour)
		g.take(session, "a", 1)
		_, err := g.client().KeepAlive(t.Context(), &quorumlockv1.KeepAliveRequest{SessionId: session})
		require.NoError(t, err)
		require.Len(t, g.reached("OpenSession"), 1)
		require.Len(t, g.reached("Acquire"), 1)
		require.Len(t, g.reached("KeepAlive"), 3)
	})
}

// Without any replica that serves, a call ends by itself, with an error in the caller's protocol.
func TestProxyGivesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newProxyRig(t, nil)
		check := func(want string) {
			for protocol, options := range wireProtocols {
				begun := time.Now()
				_, err := g.client(options...).KeepAlive(t.Context(), &quorumlockv1.KeepAliveRequest{SessionId: "any"})
				require.Equal(t, connect.CodeUnavailable, connect.CodeOf(err), protocol)
				require.ErrorContains(t, err, want, protocol)
				require.Less(t, time.Since(begun), 15*time.Second)
			}
		}
		for _, id := range g.Replicas() {
			require.NoError(t, g.Node(id).Close())
		}
		check("closed")
		_, err := g.client().KeepAlive(g.within(time.Second), &quorumlockv1.KeepAliveRequest{SessionId: "any"})
		require.ErrorContains(t, err, "closed", "the reason comes before the deadline")
		for _, port := range g.ports {
			port.freeze()
		}
		check("no replica answered the proxy")
	})
}

func TestProxyPassesARefusalOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newProxyRig(t, nil)
		ill := g.followers()[:2]
		require.NoError(t, g.Node(ill[0]).Close())
		require.NoError(t, g.Node(ill[1]).Close())
		for protocol, options := range wireProtocols {
			forget := func() { // so that the next call meets them first
				synctest.Wait()
				for i, u := range g.proxy.pool.upstreams {
					if u.state = stateFailing; slices.Contains(ill, uint64(i+1)) {
						u.state = stateHealthy
					}
				}
			}
			forget()
			_, err := g.client(options...).Describe(t.Context(), &quorumlockv1.DescribeRequest{Name: "a"})
			require.NoError(t, err, protocol)
			forget()
			events, err := g.client(options...).Watch(t.Context(), &quorumlockv1.WatchRequest{})
			require.NoError(t, err)
			require.True(t, events.Receive(), "%s: %v", protocol, events.Err())
			require.NotEqual(t, quorumlockv1.WatchResponse_KIND_MISSED, events.Msg().Kind)
			require.NoError(t, events.Close())
		}
	})
}

// Waits have connections of their own, and never fill one.
func TestProxyWaitsLeaveRoomForRenewals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newProxyRig(t, nil, "127.0.0.1:7100")
		session := g.open("worker", 0)
		var mu sync.Mutex
		waits := map[any]int{} // by connection
		g.before(func(_ uint64, r *http.Request) {
			mu.Lock()
			if r.Header.Get("Grpc-Timeout") != "" {
				defer mu.Unlock()
				assert.Zero(t, waits[r.Context().Value(memoryConnKey{})])
				return
			}
			waits[r.Context().Value(memoryConnKey{})]++
			mu.Unlock()
			<-r.Context().Done()
		})
		for range 300 {
			go g.client().Acquire(t.Context(), &quorumlockv1.AcquireRequest{SessionId: session, Name: "a", WaitMs: 60_000})
			synctest.Wait()
		}
		time.Sleep(3 * admissionTimeout) // the guard holds back those that fill the caller's connection
		_, err := g.client(connect.WithGRPC()).KeepAlive(g.within(2*time.Second), &quorumlockv1.KeepAliveRequest{SessionId: session})
		require.NoError(t, err)
		require.Len(t, g.reached("Acquire"), 300)
		mu.Lock()
		defer mu.Unlock()
		for _, n := range waits {
			require.LessOrEqual(t, n, 100)
		}
	})
}
