package recipes

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing/httpfence"
	"github.com/quorumlock/quorumlock/internal/testing/simnet"
	"github.com/quorumlock/quorumlock/locktest"
)

// A site is three pods whose HTTP servers are on a simulated network.
type site struct {
	*locktest.Cluster
	t     *testing.T
	hosts map[uint64]*simnet.Host
	dials atomic.Int64
}

// withSite runs a test on simulated time, with the timeouts of production.
func withSite(t *testing.T, test func(*testing.T, *site)) {
	synctest.Test(t, func(t *testing.T) {
		// net/http lingers on a connection with an unread body, and must end within the bubble.
		t.Cleanup(func() { <-time.After(time.Second) })
		s := &site{t: t, hosts: make(map[uint64]*simnet.Host)}
		s.Cluster = locktest.New(t, locktest.Config{Instances: 3, Options: func(o *quorumlock.Options) {
			o.ElectionTimeout, o.SessionTTL = time.Second, quorumlock.DefaultSessionTTL
			o.Logger = slog.New(slog.DiscardHandler)
		}})
		network := simnet.New(simnet.Config{})
		for _, id := range s.Replicas() {
			s.hosts[id] = network.NewHost("")
		}
		dialer, realDial := network.NewHost(""), transport.DialContext
		transport.DialContext = func(ctx context.Context, _, address string) (net.Conn, error) {
			s.dials.Add(1)
			return dialer.Dial(ctx, address)
		}
		t.Cleanup(func() { transport.DialContext = realDial })
		test(t, s)
	})
}

func (s *site) address(id uint64) string { return netip.AddrPortFrom(s.hosts[id].IP(), 80).String() }

func (s *site) serve(id uint64, h http.Handler) *http.Server {
	listener, err := s.hosts[id].Listen(s.address(id))
	require.NoError(s.t, err)
	server := &http.Server{Handler: h}
	go server.Serve(listener)
	s.t.Cleanup(func() { _ = server.Close() })
	return server
}

func (s *site) exporterRouter(id uint64, next http.Handler) *router {
	return &router{node: s.Node(id), next: next, name: func(*http.Request) string { return "exporter" }}
}

func (s *site) campaign(id uint64) *election.Term {
	term, err := election.Campaign(s.t.Context(), s.Node(id), "exporter", election.Value(s.address(id)))
	require.NoError(s.t, err)
	return term
}

// start runs a job. stop cancels the job and waits for it.
func (s *site) start(job func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(s.t.Context())
	var running sync.WaitGroup
	running.Go(func() { assert.ErrorIs(s.t, job(ctx), context.Canceled) })
	s.t.Cleanup(running.Wait)
	return func() {
		cancel()
		running.Wait()
	}
}

// echo answers with its pod, the election and token that it was given, and the request's body.
func echo(id uint64) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		name, token, _ := httpfence.FromContext(r.Context())
		body, _ := io.ReadAll(r.Body)
		fmt.Fprintf(w, "pod %d, %s, token %s: %s", id, name, token, body)
	}
}

func post(h http.Handler, path, body string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodPost, path, strings.NewReader(body)))
	return w
}

// requireLeaderAnswers checks that a request to h is handled by the given pod, in the election's current term.
func (s *site) requireLeaderAnswers(h http.Handler, path, name string, id uint64) {
	s.t.Helper()
	answer := post(h, path, "order").Body.String()
	leader, err := election.LeaderOf(s.t.Context(), s.Node(id), name)
	require.NoError(s.t, err, answer)
	require.Equal(s.t, fmt.Sprintf("pod %d, %s, token %s: order", id, name, leader.Token), answer)
}

// The leader's machine reboots. The new process has the same address, and the old one's lock lasts for the TTL.
func TestRouterHandlesNoRequestOutsideATerm(t *testing.T) {
	withSite(t, func(t *testing.T, s *site) {
		s.campaign(1)
		require.NoError(t, s.Crash(1))
		require.NoError(t, s.Restart(1))
		rebooted, next := s.exporterRouter(1, echo(1)), s.exporterRouter(2, echo(2))
		s.serve(1, rebooted)
		s.serve(2, next)

		start := time.Now()
		require.Equal(t, http.StatusServiceUnavailable, post(rebooted, "/", "order").Code)
		require.Positive(t, s.dials.Load(), "the old lock named this address")
		require.LessOrEqual(t, s.dials.Load(), int64(time.Since(start)/(100*time.Millisecond)), "one hop for each attempt")

		next.add(s.campaign(2))
		s.requireLeaderAnswers(rebooted, "/", "exporter", 2)
	})
}

// A stopping leader is named until its function has returned. Under app.Serve, its port is closed meanwhile.
func TestRouterWaitsWhileTheLeaderWindsDown(t *testing.T) {
	for name, closesPort := range map[string]bool{"closed port": true, "open port": false} {
		t.Run(name, func(t *testing.T) {
			withSite(t, func(t *testing.T, s *site) {
				lead := func(id uint64, rt *router) (stop func()) {
					return s.start(func(ctx context.Context) error {
						return election.Run(ctx, s.Node(id), "exporter", func(ctx context.Context, term *election.Term) error {
							rt.add(term)
							<-ctx.Done()
							time.Sleep(2 * time.Second)
							return nil
						}, election.Value(s.address(id)))
					})
				}
				first, second, entry := s.exporterRouter(1, echo(1)), s.exporterRouter(2, echo(2)), s.exporterRouter(3, echo(3))
				server := s.serve(1, first)
				s.serve(2, second)
				stop := lead(1, first)
				s.requireLeaderAnswers(entry, "/", "exporter", 1)
				lead(2, second)

				if closesPort {
					require.NoError(t, server.Shutdown(t.Context()))
				}
				go stop()
				synctest.Wait()
				s.requireLeaderAnswers(entry, "/", "exporter", 2)
			})
		})
	}
}

// A server that shuts down drops a connection that it has just accepted, even if the request has arrived.
func TestRouterRepeatsARequestThatTheLeaderDropped(t *testing.T) {
	for name, body := range map[string]string{"with a body": "order", "without a body": ""} {
		t.Run(name, func(t *testing.T) {
			withSite(t, func(t *testing.T, s *site) {
				term := s.campaign(1)
				leader := s.exporterRouter(1, echo(1))
				leader.add(term)
				var hasDropped atomic.Bool
				s.serve(1, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					if !hasDropped.Swap(true) {
						conn, _, err := http.NewResponseController(w).Hijack()
						assert.NoError(t, err)
						assert.NoError(t, conn.Close())
						return
					}
					leader.ServeHTTP(w, r)
				}))
				answer := post(s.exporterRouter(2, echo(2)), "/", body)
				require.Equal(t, fmt.Sprintf("pod 1, exporter, token %s: %s", term.Token(), body), answer.Body.String())
			})
		})
	}
}

// The kernel of a frozen process still accepts connections.
func TestRouterLeavesAFrozenLeader(t *testing.T) {
	withSite(t, func(t *testing.T, s *site) {
		s.campaign(1)
		s.serve(1, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { <-t.Context().Done() }))
		require.NoError(t, s.Crash(1))
		next := s.exporterRouter(2, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.ContentLength) }))
		s.serve(2, next)
		answer := make(chan string)
		go func() { answer <- post(s.exporterRouter(3, echo(3)), "/", "order").Body.String() }()
		next.add(s.campaign(2))
		require.Equal(t, "5", <-answer)
	})
}

func TestRouterRepeatsNoRequestThatWasHandled(t *testing.T) {
	for name, tc := range map[string]struct {
		respond func(http.ResponseWriter)
		want    int
	}{
		"crash":       {func(http.ResponseWriter) { panic(http.ErrAbortHandler) }, http.StatusBadGateway},
		"its own 503": {func(w http.ResponseWriter) { w.WriteHeader(http.StatusServiceUnavailable) }, http.StatusServiceUnavailable},
	} {
		t.Run(name, func(t *testing.T) {
			withSite(t, func(t *testing.T, s *site) {
				var calls atomic.Int64
				leader := s.exporterRouter(1, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
					calls.Add(1)
					tc.respond(w)
				}))
				leader.add(s.campaign(1))
				s.serve(1, leader)
				entry := s.exporterRouter(2, echo(2))
				require.Equal(t, tc.want, post(entry, "/", "order").Code)
				require.Equal(t, http.StatusBadRequest, post(entry, "/", strings.Repeat("x", 1<<20+1)).Code)
				require.EqualValues(t, 1, calls.Load())

				w := httptest.NewRecorder()
				entry.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/", nil))
				require.Equal(t, tc.want, w.Code)
				require.EqualValues(t, 2, calls.Load(), "a request without a body")
			})
		})
	}
}

func TestRouterCancelsAHandlerWhenTheTermEnds(t *testing.T) {
	withSite(t, func(t *testing.T, s *site) {
		term := s.campaign(1)
		var cause error
		leader := s.exporterRouter(1, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			require.NoError(t, term.Resign(t.Context()))
			cause = context.Cause(r.Context())
		}))
		leader.add(term)
		post(leader, "/", "order")
		require.ErrorIs(t, cause, election.ErrResigned)
		synctest.Wait()
		_, isKept := leader.terms.Load("exporter")
		require.False(t, isKept)
	})
}

func TestRouterFollowsTheKeysOfASpread(t *testing.T) {
	withSite(t, func(t *testing.T, s *site) {
		tenants := []string{"a", "b", "c", "d", "e", "f"}
		list := func(context.Context) ([]string, error) { return tenants, nil }
		servers, stops := map[uint64]*http.Server{}, map[uint64]func(){}
		for _, id := range s.Replicas() {
			rt, mux := byTenant(s.Node(id), echo(id)), http.NewServeMux()
			mux.Handle("/tenants/{tenant}", rt)
			servers[id] = s.serve(id, mux)
			stops[id] = s.start(func(ctx context.Context) error { return leadTenants(ctx, rt, s.address(id), list) })
		}
		// askAll sends a request for each tenant to pod 3, and counts the answers of each pod.
		askAll := func() map[uint64]int {
			answers := map[uint64]int{}
			for _, tenant := range tenants {
				answer := post(servers[3].Handler, "/tenants/"+tenant, "order").Body.String()
				var id uint64
				_, err := fmt.Sscanf(answer, "pod %d, tenant/"+tenant+",", &id)
				require.NoError(t, err, answer)
				s.requireLeaderAnswers(servers[3].Handler, "/tenants/"+tenant, "tenant/"+tenant, id)
				answers[id]++
			}
			return answers
		}
		time.Sleep(time.Minute)
		require.Equal(t, map[uint64]int{1: 2, 2: 2, 3: 2}, askAll())

		require.NoError(t, servers[1].Shutdown(t.Context()))
		go stops[1]()
		require.Equal(t, map[uint64]int{2: 3, 3: 3}, askAll())
	})
}
