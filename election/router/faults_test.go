package router_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/election/router"
	"github.com/quorumlock/quorumlock/internal/testing/simnet"
)

// traffic sends numbered requests to all pods, and records who has handled them.
type traffic struct {
	*site
	sending sync.WaitGroup
	isOver  atomic.Bool

	mu        sync.Mutex
	handledBy map[string][]uint64 // by the number of the request
	answers   map[string]answer
	active    map[*election.Term]int // the handlers that run
}

func newTraffic(s *site) *traffic {
	tr := &traffic{site: s, handledBy: map[string][]uint64{}, answers: map[string]answer{}, active: map[*election.Term]int{}}
	s.handler = func(id uint64) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			number := r.URL.Query().Get("number")
			defer tr.begin(id, number, router.Term(r.Context()))()
			work, _ := time.ParseDuration(r.URL.Query().Get("work"))
			select {
			case <-time.After(work):
			case <-r.Context().Done():
				http.Error(w, "canceled", http.StatusInternalServerError)
				return
			}
			if body, _ := io.ReadAll(r.Body); r.Method == http.MethodPost && string(body) != number {
				http.Error(w, "wrong body", http.StatusBadRequest)
			}
		}
	}
	return tr
}

func (tr *traffic) begin(id uint64, number string, term *election.Term) (end func()) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.handledBy[number] = append(tr.handledBy[number], id)
	for other := range tr.active {
		assert.False(tr.t, other != term && other.Name() == term.Name(), "two terms of %s handle requests", term.Name())
	}
	tr.active[term]++
	return func() {
		tr.mu.Lock()
		defer tr.mu.Unlock()
		if tr.active[term]--; tr.active[term] == 0 {
			delete(tr.active, term)
		}
	}
}

// send sends a request every few milliseconds, until finish is called. No request goes to the excepted pod.
func (tr *traffic) send(except uint64) {
	dice := rand.New(rand.NewPCG(1, 2))
	tr.sending.Go(func() {
		for i := 0; !tr.isOver.Load(); i++ {
			time.Sleep(time.Duration(dice.IntN(30_000)) * time.Microsecond)
			ids, number := tr.ids(), strconv.Itoa(i)
			id := ids[dice.IntN(len(ids))]
			if id == except {
				continue
			}
			path := [...]string{"/exporter", "/tenants/" + tenants[dice.IntN(len(tenants))]}[dice.IntN(2)]
			path += "?number=" + number + "&work=" + [...]string{"0s", "0s", "20ms", "700ms"}[dice.IntN(4)]
			r := tr.request(id, http.MethodGet, path, nil)
			if i%2 == 0 {
				r = tr.request(id, http.MethodPost, path, strings.NewReader(number))
			}
			tr.sending.Go(func() {
				got := tr.do(r)
				tr.mu.Lock()
				defer tr.mu.Unlock()
				tr.answers[number] = got
			})
		}
	})
	time.Sleep(time.Second)
}

// finish checks that each request was handled once, and has succeeded. Only a request that the dead pod has got may fail.
func (tr *traffic) finish(dead uint64) (failed int) {
	tr.isOver.Store(true)
	tr.sending.Wait()
	require.Greater(tr.t, len(tr.answers), 100)
	var unhandled int
	for number, got := range tr.answers {
		pods := tr.handledBy[number]
		require.LessOrEqual(tr.t, len(pods), 1, "request %s was handled by %v", number, pods)
		if got.status == http.StatusOK {
			require.Len(tr.t, pods, 1)
			continue
		}
		failed++
		require.NotZero(tr.t, dead, "request %s: %+v", number, got)
		require.Equal(tr.t, http.StatusBadGateway, got.status, "request %s: %+v", number, got)
		if len(pods) == 0 {
			unhandled++
		} else {
			require.Equal(tr.t, dead, pods[0])
		}
	}
	require.LessOrEqual(tr.t, unhandled, 3, "only the bodies that were on the wire")
	return failed
}

// readsBody is like middleware that checks a signature.
func readsBody(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		next.ServeHTTP(w, r)
	})
}

// hidesConnection is like middleware whose ResponseWriter records the status, and has no Unwrap method.
func hidesConnection(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { next.ServeHTTP(struct{ http.ResponseWriter }{w}, r) })
}

func TestNoRequestFailsInARollingUpdate(t *testing.T) {
	for _, hasMiddleware := range []bool{false, true} {
		t.Run(fmt.Sprint("middleware reads the body: ", hasMiddleware), func(t *testing.T) {
			withSite(t, func(t *testing.T, s *site) {
				if hasMiddleware {
					s.middleware = readsBody
				}
				tr := newTraffic(s)
				s.start()
				tr.send(0)
				for _, old := range s.ids() {
					id, err := s.Add()
					require.NoError(t, err)
					require.NoError(t, s.Node(id).Ready(t.Context()))
					s.startPod(id)
					time.Sleep(2 * time.Second)
					s.stop(old)
				}
				tr.finish(0)
			})
		})
	}
}

func TestOnlyTheRequestsOfADeadPodFail(t *testing.T) {
	for name, cut := range map[string]func(*simnet.Host){"process": (*simnet.Host).Kill, "machine": (*simnet.Host).Crash} {
		t.Run(name, func(t *testing.T) {
			withSite(t, func(t *testing.T, s *site) {
				tr := newTraffic(s)
				s.start()
				dead, _ := s.ownerOf("exporter")
				tr.send(dead)
				time.Sleep(2 * time.Second)
				s.kill(dead, cut)
				time.Sleep(5 * time.Second)
				require.Positive(t, tr.finish(dead))
			})
		})
	}
}

// The new process has the address of the old one, whose locks last for the TTL.
func TestRestartedPodHandlesNoRequestOutsideATerm(t *testing.T) {
	withEachRoute(t, func(t *testing.T, s *site, name, path string) {
		s.start()
		owner, other := s.ownerOf(name)
		s.kill(owner, (*simnet.Host).Crash)
		require.NoError(t, s.Restart(owner))
		s.startPod(owner)
		answers := make(chan answer)
		for _, id := range []uint64{owner, other} {
			go func() { answers <- s.post(id, path, "order") }()
		}
		first, second := <-answers, <-answers
		s.requireEcho(first, name, "order")
		s.requireEcho(second, name, "order")
	})
}

// The kernel of a frozen process still accepts connections. The process finds the request when it wakes up.
func TestFrozenOwnerDoesNotHandleARequestThatWentElsewhere(t *testing.T) {
	withSite(t, func(t *testing.T, s *site) {
		var calls atomic.Int64
		s.handler = func(uint64) http.HandlerFunc { return func(http.ResponseWriter, *http.Request) { calls.Add(1) } }
		s.start()
		owner, other := s.ownerOf("exporter")
		require.Equal(t, http.StatusOK, s.post(other, "/exporter", "").status) // opens a connection
		s.pod(owner).host.Freeze(true)
		time.AfterFunc(5*time.Second, func() { s.pod(owner).host.Freeze(false) })
		require.Equal(t, http.StatusOK, s.do(s.request(other, http.MethodGet, "/exporter", nil)).status)
		time.Sleep(10 * time.Second)
		require.EqualValues(t, 2, calls.Load())
	})
}

// The sender may still see the former term when the owner admits the request.
func TestSlowRequestSurvivesInTheNextTermOfTheSamePod(t *testing.T) {
	withSite(t, func(t *testing.T, s *site) {
		restart := make(chan struct{})
		lead := s.lead
		s.lead = func(ctx context.Context, name string, term *election.Term) error {
			if name != "tenant/a" {
				return lead(ctx, name, term)
			}
			select {
			case <-ctx.Done():
			case <-restart:
			}
			return nil
		}
		s.handler = func(uint64) http.HandlerFunc {
			return func(http.ResponseWriter, *http.Request) { time.Sleep(2 * time.Minute) }
		}
		s.start()
		_, other := s.ownerOf("tenant/a")
		restart <- struct{}{}
		var requests sync.WaitGroup
		for range 100 {
			time.Sleep(time.Millisecond)
			requests.Go(func() { assert.Equal(t, http.StatusOK, s.post(other, "/tenants/a", "order").status) })
		}
		requests.Wait()
	})
}

// A server that shuts down drops a connection on which a request has just arrived.
func TestDroppedRequestIsRepeated(t *testing.T) {
	for _, body := range []string{"order", ""} {
		t.Run(strconv.Quote(body), func(t *testing.T) {
			withSite(t, func(t *testing.T, s *site) {
				var arrivals atomic.Int64
				s.middleware = func(next http.Handler) http.Handler {
					return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
						if arrivals.Add(1) == 2 {
							panic(http.ErrAbortHandler)
						}
						next.ServeHTTP(w, r)
					})
				}
				s.start()
				_, other := s.ownerOf("exporter")
				s.requireEcho(s.post(other, "/exporter", body), "exporter", body)
				require.EqualValues(t, 3, arrivals.Load())
			})
		})
	}
}

func TestRefusedBodyIsSentAgainUnlessItIsTooLarge(t *testing.T) {
	for _, size := range []int{1, 100_000, 1 << 20, 1<<20 + 1} {
		t.Run(strconv.Itoa(size), func(t *testing.T) {
			withSite(t, func(t *testing.T, s *site) {
				s.middleware = readsBody
				lead := s.lead
				s.lead = func(ctx context.Context, name string, term *election.Term) error {
					defer time.Sleep(time.Second) // meanwhile the pod has the lock, and refuses requests
					return lead(ctx, name, term)
				}
				s.start()
				owner, other := s.ownerOf("exporter")
				s.pod(owner).cancel()
				body := make([]byte, size)
				_, _ = rand.NewChaCha8([32]byte{}).Read(body)
				got := s.post(other, "/exporter", string(body))
				if size > 1<<20 {
					require.Equal(t, http.StatusServiceUnavailable, got.status)
					return
				}
				require.Equal(t, http.StatusOK, got.status)
				require.True(t, strings.HasSuffix(got.body, ": "+string(body)))
			})
		})
	}
}

func TestHandledRequestIsNeverRepeated(t *testing.T) {
	for name, c := range map[string]struct {
		respond http.HandlerFunc
		want    int
	}{
		"a panic":     {func(http.ResponseWriter, *http.Request) { panic("a bug") }, http.StatusBadGateway},
		"its own 503": {func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(503) }, http.StatusServiceUnavailable},
		"an echo of the headers": {func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Quorumlock-Refused", r.Header.Get("Quorumlock-Forwarded"))
			w.WriteHeader(http.StatusMisdirectedRequest)
		}, http.StatusMisdirectedRequest},
	} {
		t.Run(name, func(t *testing.T) {
			withSite(t, func(t *testing.T, s *site) {
				var calls atomic.Int64
				s.handler = func(uint64) http.HandlerFunc {
					return func(w http.ResponseWriter, r *http.Request) {
						if r.URL.RawQuery != "connect" {
							calls.Add(1)
							c.respond(w, r)
						}
					}
				}
				s.start()
				_, other := s.ownerOf("tenant/a")
				for i, method := range []string{http.MethodGet, http.MethodPost} {
					s.post(other, "/tenants/a?connect", "") // net/http repeats a GET on a connection that it has used before
					require.Equal(t, c.want, s.do(s.request(other, method, "/tenants/a", nil)).status)
					require.EqualValues(t, i+1, calls.Load())
				}
			})
		})
	}
}

func TestLockStaysUntilTheHandlerHasReturned(t *testing.T) {
	withEachRoute(t, func(t *testing.T, s *site, name, path string) {
		var cause error
		var returnedAt atomic.Pointer[time.Time]
		s.handler = func(uint64) http.HandlerFunc {
			return func(_ http.ResponseWriter, r *http.Request) {
				term := router.Term(r.Context())
				assert.NoError(t, term.Resign(r.Context()))
				cause = context.Cause(r.Context())
				time.Sleep(5 * time.Second)
				leader, err := election.LeaderOf(t.Context(), s.Node(1), name)
				assert.NoError(t, err)
				assert.Equal(t, term.Token(), leader.Token)
				returnedAt.Store(new(time.Now()))
			}
		}
		s.start()
		s.post(1, path, "")
		require.NotNil(t, returnedAt.Load())
		require.ErrorIs(t, cause, election.ErrResigned)
	})
}

func TestRequestsDelayAStopOnlyForTheDrain(t *testing.T) {
	withEachRoute(t, func(t *testing.T, s *site, name, path string) {
		limit := 10 * time.Second // app.Serve waits no longer
		if name == "exporter" {
			s.middleware, limit = hidesConnection, 20*time.Second
		}
		canceledAt := make(chan time.Time, 1)
		s.handler = func(uint64) http.HandlerFunc {
			return func(w http.ResponseWriter, r *http.Request) {
				context.AfterFunc(r.Context(), func() { canceledAt <- time.Now() })
				_, _ = io.Copy(io.Discard, r.Body)
			}
		}
		s.start()
		owner, _ := s.ownerOf(name)
		body, sender := io.Pipe() // of a client that never finishes
		defer sender.Close()
		r := s.request(owner, http.MethodPost, path, body)
		r.Header.Set("Upgrade", "h2c") // which makes no stream
		go s.do(r)
		_, _ = sender.Write([]byte("the beginning"))
		time.Sleep(time.Second)

		start := time.Now()
		s.pod(owner).cancel()
		s.pod(owner).jobs.Wait()
		require.InDelta(t, 8, (<-canceledAt).Sub(start).Seconds(), 0.5)
		require.Less(t, time.Since(start), limit)
	})
}

func TestLossOfTheLockCancelsARequest(t *testing.T) {
	withEachRoute(t, func(t *testing.T, s *site, name, path string) {
		s.handler = func(uint64) http.HandlerFunc {
			return func(w http.ResponseWriter, r *http.Request) {
				<-r.Context().Done()
				fmt.Fprint(w, errors.Is(context.Cause(r.Context()), quorumlock.ErrLost))
			}
		}
		s.start()
		owner, other := s.ownerOf(name)
		time.AfterFunc(time.Second, func() { s.Isolate(owner) })
		require.Equal(t, "true", s.post(other, path, "").body)
		s.Heal()
	})
}

func TestBackoffIsAnsweredAtOnce(t *testing.T) {
	withEachRoute(t, func(t *testing.T, s *site, name, path string) {
		lead := s.lead
		s.lead = func(ctx context.Context, current string, term *election.Term) error {
			if current == name {
				return errors.New("the tenant's server is down")
			}
			return lead(ctx, current, term)
		}
		s.start()
		time.Sleep(2 * time.Minute)
		var longest int
		for range 3 {
			for _, id := range s.ids() {
				got := s.post(id, path, "")
				require.Equal(t, http.StatusServiceUnavailable, got.status, got.body)
				require.Less(t, got.took, 500*time.Millisecond)
				seconds, err := strconv.Atoi(got.header.Get("Retry-After"))
				require.NoError(t, err)
				require.LessOrEqual(t, seconds, 30)
				longest = max(longest, seconds)
			}
			time.Sleep(4 * time.Second)
		}
		require.Greater(t, longest, 3)
	})
}

func TestRequestGivesUpOnAnOwnerThatItCannotReach(t *testing.T) {
	withSite(t, func(t *testing.T, s *site) {
		s.start()
		owner, other := s.ownerOf("tenant/a")
		require.NoError(t, s.pod(owner).server.Close())
		got := s.post(other, "/tenants/a", "")
		require.Equal(t, http.StatusServiceUnavailable, got.status)
		require.Equal(t, "1", got.header.Get("Retry-After"))
		require.InDelta(t, 30, got.took.Seconds(), 1)
		require.Regexp(t, `cannot take a request to its process.*tenant/a.*:80.*refused`, s.logged())
	})
}
