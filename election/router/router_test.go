package router_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"net/textproto"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/election/router"
	"github.com/quorumlock/quorumlock/fencing/httpfence"
	"github.com/quorumlock/quorumlock/internal/testing/testca"
	"github.com/quorumlock/quorumlock/locktest"
)

func TestEachPodTakesARequestToItsTerm(t *testing.T) {
	withSite(t, func(t *testing.T, s *site) {
		s.start()
		for range 3 {
			for _, id := range s.ids() {
				s.requireEcho(s.post(id, "/exporter", "order"), "exporter", "order")
				for _, tenant := range tenants {
					s.requireEcho(s.post(id, "/tenants/"+tenant, "order"), "tenant/"+tenant, "order")
				}
			}
		}
		require.Equal(t, 3*2, s.dials, "one connection to each other pod")
	})
}

func TestRequestWaitsForTheFirstTerm(t *testing.T) {
	withEachRoute(t, func(t *testing.T, s *site, name, path string) {
		for _, id := range s.Replicas() {
			s.startPod(id)
		}
		s.requireEcho(s.post(1, path, "order"), name, "order")
	})
}

func TestOwnerSeesTheSameRequest(t *testing.T) {
	withSite(t, func(t *testing.T, s *site) {
		s.middleware = func(next http.Handler) http.Handler {
			return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("Access-Control-Allow-Origin", "*")
				http.StripPrefix("/api", next).ServeHTTP(w, r)
			})
		}
		s.handler = func(uint64) http.HandlerFunc {
			return func(w http.ResponseWriter, r *http.Request) {
				body, _ := io.ReadAll(r.Body)
				r.Header.Del("X-Forwarded-For")
				r.Header.Del("Connection")
				fmt.Fprintln(w, r.Method, r.Host, r.URL, r.ContentLength, r.TransferEncoding, r.Header, string(body), r.Trailer)
			}
		}
		s.start()
		owner, other := s.ownerOf("tenant/a")
		for method, body := range map[string]string{http.MethodGet: "", http.MethodDelete: "", http.MethodPost: "order", http.MethodPut: "with a trailer"} {
			send := func(id uint64) answer {
				r := s.request(id, method, "/api/tenants/%61?a=1;b=%zz", strings.NewReader(body))
				r.Host = "hooks.example"
				r.Header.Set("X-Forwarded-Proto", "https")
				if method == http.MethodPut {
					r.ContentLength, r.Trailer = -1, http.Header{"Checksum": {"7"}}
				}
				return s.do(r)
			}
			local, forwarded := send(owner), send(other)
			require.Equal(t, http.StatusOK, forwarded.status)
			require.Equal(t, local.body, forwarded.body)
			require.Equal(t, []string{"*"}, forwarded.header.Values("Access-Control-Allow-Origin"))
		}
	})
}

func TestEarlyHintsPass(t *testing.T) {
	withSite(t, func(t *testing.T, s *site) {
		s.handler = func(uint64) http.HandlerFunc {
			return func(w http.ResponseWriter, _ *http.Request) {
				w.WriteHeader(http.StatusEarlyHints)
				clear(w.Header())
			}
		}
		s.start()
		_, other := s.ownerOf("exporter")
		var codes []int
		ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{Got1xxResponse: func(code int, _ textproto.MIMEHeader) error {
			codes = append(codes, code)
			return nil
		}})
		require.Equal(t, http.StatusOK, s.do(s.request(other, http.MethodGet, "/exporter", nil).WithContext(ctx)).status)
		require.Equal(t, []int{http.StatusEarlyHints}, codes)
	})
}

func TestHeadersChooseNoTargetAndForgeNoToken(t *testing.T) {
	withSite(t, func(t *testing.T, s *site) {
		s.handler = func(id uint64) http.HandlerFunc {
			return func(w http.ResponseWriter, r *http.Request) {
				_, err := httpfence.Token(r.Header)
				assert.ErrorIs(t, err, httpfence.ErrMissing)
				name, token, _ := httpfence.FromContext(r.Context())
				w.Header().Set("Client", r.Header.Get("X-Forwarded-For"))
				fmt.Fprintf(w, "pod %d, %s, token %s: ", id, name, token)
			}
		}
		s.start()
		owner, other := s.ownerOf("tenant/a")
		send := func(id uint64, header, value string) answer {
			r := s.request(id, http.MethodGet, "/tenants/a", nil)
			r.Host = "elsewhere.example"
			httpfence.Set(r.Header, "tenant/b", 1<<60)
			r.Header.Set(header, value)
			return s.do(r)
		}
		s.requireEcho(send(owner, "Quorumlock-Forwarded", "1"), "tenant/a", "")
		require.Equal(t, http.StatusMisdirectedRequest, send(other, "Quorumlock-Forwarded", "1").status)
		s.requireEcho(send(other, "Connection", "Quorumlock-Forwarded, Expect"), "tenant/a", "")
		got := send(other, "X-Forwarded-For", "192.0.2.1")
		s.requireEcho(got, "tenant/a", "")
		require.Equal(t, "192.0.2.1, "+s.outside.IP().String(), got.header.Get("Client"))
	})
}

func TestUnknownKeyIsAnsweredAtOnce(t *testing.T) {
	withSite(t, func(t *testing.T, s *site) {
		s.start()
		_, err := s.Node(1).Acquire(t.Context(), "tenant/invoice", quorumlock.Value("elsewhere.example:80"))
		require.NoError(t, err)
		s.pod(2).jobs.Go(func() {
			_ = election.Run(t.Context(), s.Node(2), "tenant/cleanup", func(ctx context.Context, term *election.Term) error { return s.lead(ctx, "", term) })
		})
		time.Sleep(time.Second)
		for _, key := range []string{"z", "%23spread", "invoice", "cleanup", "%ff", strings.Repeat("x", 5000)} {
			got := s.post(2, "/tenants/"+key, "")
			require.Equal(t, http.StatusNotFound, got.status, key)
			require.Less(t, got.took, 10*time.Millisecond)
		}
	})
}

func TestMistakesAreLogged(t *testing.T) {
	t.Run("another prefix", func(t *testing.T) {
		withSite(t, func(t *testing.T, s *site) {
			s.start()
			got := s.post(1, "/misspelled/a", "")
			require.Equal(t, http.StatusServiceUnavailable, got.status)
			require.Less(t, got.took, 3*time.Second)
			require.Contains(t, s.logged(), "election.Spread with the route's prefix")
		})
	})
	t.Run("no wildcard", func(t *testing.T) {
		withSite(t, func(t *testing.T, s *site) {
			s.start()
			require.Equal(t, http.StatusNotFound, s.post(1, "/keyless", "").status)
			require.Contains(t, s.logged(), "PathValue")
		})
	})
	t.Run("another server at the address", func(t *testing.T) {
		withSite(t, func(t *testing.T, s *site) {
			s.middleware = func(next http.Handler) http.Handler {
				return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					if r.Header.Get("Quorumlock-Forwarded") == "" {
						next.ServeHTTP(w, r)
					}
				})
			}
			s.start()
			_, other := s.ownerOf("exporter")
			require.Equal(t, http.StatusBadGateway, s.post(other, "/exporter", "order").status)
			require.Contains(t, s.logged(), "router.New")
		})
	})
	t.Run("middleware takes the body", func(t *testing.T) {
		withSite(t, func(t *testing.T, s *site) {
			s.middleware = func(next http.Handler) http.Handler {
				return http.MaxBytesHandler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					_ = r.ParseForm()
					next.ServeHTTP(w, r)
				}), 10)
			}
			s.start()
			_, other := s.ownerOf("exporter")
			require.Equal(t, http.StatusRequestEntityTooLarge, s.post(other, "/exporter", "more than ten bytes").status)
			r := s.request(other, http.MethodPost, "/exporter", strings.NewReader("a=1"))
			r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
			require.Equal(t, http.StatusInternalServerError, s.do(r).status)
			require.Contains(t, s.logged(), "ParseForm")
		})
	})
	t.Run("a handler ignores its context", func(t *testing.T) {
		withSite(t, func(t *testing.T, s *site) {
			s.handler = func(uint64) http.HandlerFunc {
				return func(_ http.ResponseWriter, r *http.Request) {
					assert.NoError(t, router.Term(r.Context()).Resign(r.Context()))
					time.Sleep(20 * time.Second)
				}
			}
			s.start()
			s.post(1, "/exporter", "")
			require.Contains(t, s.logged(), "the handler of a routed request ignores its context")
		})
	})
	t.Run("a value that is no address", func(t *testing.T) {
		withSite(t, func(t *testing.T, s *site) {
			s.options = []election.Option{election.Value("version 2")}
			s.start()
			_, other := s.ownerOf("exporter")
			got := s.post(other, "/exporter", "")
			require.Equal(t, http.StatusServiceUnavailable, got.status)
			require.Less(t, got.took, 3*time.Second)
			require.Contains(t, s.logged(), "election.Value")
		})
	})
}

func TestTermPublishesTheAddressOfALaterRouter(t *testing.T) {
	withSite(t, func(t *testing.T, s *site) {
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() {
			ended <- election.Run(ctx, s.Node(1), "early", func(ctx context.Context, term *election.Term) error { return s.lead(ctx, "", term) })
		}()
		time.Sleep(time.Second)
		routes, err := router.New(s.Node(1), "https://[2001:db8::1]:8443/")
		require.NoError(t, err)
		routes.ToLeader("early", echo(1))
		time.Sleep(time.Second)
		leader, err := election.LeaderOf(ctx, s.Node(2), "early")
		require.NoError(t, err)
		require.Equal(t, "https://[2001:db8::1]:8443", leader.Value)
		cancel()
		require.ErrorIs(t, <-ended, context.Canceled)
	})
}

func TestReplicaPublishesItsOwnHost(t *testing.T) {
	node := locktest.New(t, locktest.Config{}).Node(1)
	routes, err := router.New(node, "0.0.0.0:8080")
	require.NoError(t, err)
	routes.ToLeader("exporter", echo(1))
	require.NoError(t, election.Run(t.Context(), node, "exporter", func(ctx context.Context, _ *election.Term) error {
		leader, err := election.LeaderOf(ctx, node, "exporter")
		assert.NoError(t, err)
		host, _, _ := net.SplitHostPort(node.Status().Voters[1])
		assert.Equal(t, "http://"+host+":8080", leader.Value)
		return election.ErrStop
	}))
}

func TestBadArguments(t *testing.T) {
	node := locktest.New(t, locktest.Config{}).Node(1)
	for _, address := range []string{"", "8080", "pod", ":0", ":http", ":65536", "ftp://pod:21", "http://pod", "pod:80/hooks", "user@pod:80", "pod:80?a"} {
		_, err := router.New(node, address)
		require.ErrorIs(t, err, quorumlock.ErrInvalid, address)
	}
	_, err := router.New(nil, ":80")
	require.ErrorIs(t, err, quorumlock.ErrInvalid)

	routes, err := router.New(node, ":80", nil, router.Transport(nil))
	require.NoError(t, err)
	key := func(*http.Request) string { return "" }
	require.Panics(t, func() { routes.ByKey("", key, echo(1)) })
	require.Panics(t, func() { routes.ByKey("tenant/", nil, echo(1)) })
	require.Panics(t, func() { routes.ToLeader("", echo(1)) })
	require.Panics(t, func() { router.Term(t.Context()) })
}

func TestClosedNodeAnswersAtOnce(t *testing.T) {
	withSite(t, func(t *testing.T, s *site) {
		routes, err := router.New(s.Node(1), ":80")
		require.NoError(t, err)
		handler := routes.ToLeader("exporter", echo(1))
		require.NoError(t, s.Crash(1))
		w, start := httptest.NewRecorder(), time.Now()
		handler.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/", nil))
		require.Equal(t, http.StatusServiceUnavailable, w.Code)
		require.Zero(t, time.Since(start))
	})
}

func TestHTTPSBetweenThePods(t *testing.T) {
	for _, isTrusted := range []bool{true, false} {
		t.Run(fmt.Sprint("trusted: ", isTrusted), func(t *testing.T) {
			withSite(t, func(t *testing.T, s *site) {
				ca, err := testca.New("pods")
				require.NoError(t, err)
				cert, key, err := ca.Sign(testca.Hosts("hooks.example"))
				require.NoError(t, err)
				pair, err := tls.X509KeyPair(cert, key)
				require.NoError(t, err)
				s.serverTLS = &tls.Config{Certificates: []tls.Certificate{pair}}
				s.routerTLS = &tls.Config{RootCAs: x509.NewCertPool(), ServerName: "hooks.example"}
				if isTrusted {
					s.routerTLS.RootCAs.AppendCertsFromPEM(ca.PEM)
				}
				s.start()
				_, other := s.ownerOf("tenant/a")
				got := s.post(other, "/tenants/a", "order")
				if isTrusted {
					s.requireEcho(got, "tenant/a", "order")
					return
				}
				require.Equal(t, http.StatusServiceUnavailable, got.status)
				require.Less(t, got.took, time.Second)
				require.Contains(t, s.logged(), "certificate")
			})
		})
	}
}

// zeros is an endless body that counts what was read.
type zeros struct{ count atomic.Int64 }

func (z *zeros) Read(p []byte) (int, error) {
	clear(p)
	z.count.Add(int64(len(p)))
	return len(p), nil
}

func TestLargeBodiesAreStreamed(t *testing.T) {
	const size = 32 << 20
	withSite(t, func(t *testing.T, s *site) {
		s.handler = func(uint64) http.HandlerFunc {
			return func(w http.ResponseWriter, r *http.Request) {
				assert.NoError(t, http.NewResponseController(w).EnableFullDuplex())
				_, err := io.Copy(w, r.Body)
				assert.NoError(t, err)
			}
		}
		s.start()
		_, other := s.ownerOf("tenant/a")
		sent := new(zeros)
		resp, err := s.client.Do(s.request(other, http.MethodPost, "/tenants/a", io.LimitReader(sent, size)))
		require.NoError(t, err)
		defer resp.Body.Close()
		time.Sleep(time.Minute)
		require.Less(t, sent.count.Load(), int64(size), "nothing buffers the body while the client does not read")
		received, err := io.Copy(io.Discard, resp.Body)
		require.NoError(t, err)
		require.EqualValues(t, size, received)
	})
}

func TestEarlyAnswerDoesNotWaitForTheBody(t *testing.T) {
	withSite(t, func(t *testing.T, s *site) {
		s.handler = func(uint64) http.HandlerFunc {
			return func(w http.ResponseWriter, _ *http.Request) {
				http.Error(w, "too large", http.StatusRequestEntityTooLarge)
			}
		}
		s.start()
		_, other := s.ownerOf("tenant/a")
		s.pod(other).host.SetRoundTrip(0) // simulated time stands still while the router waits for the body's mutex
		conn, err := s.outside.Dial(t.Context(), s.pod(other).host.IP().String()+":80")
		require.NoError(t, err)
		defer conn.Close()
		fmt.Fprintf(conn, "POST /tenants/a HTTP/1.1\r\nHost: x\r\nContent-Length: 50000000\r\n\r\n%s", make([]byte, 8192))
		resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
		require.NoError(t, err)
		require.Equal(t, http.StatusRequestEntityTooLarge, resp.StatusCode)
	})
}

func TestRequestThatCannotBeForwardedIsRefused(t *testing.T) {
	withSite(t, func(t *testing.T, s *site) {
		s.start()
		_, other := s.ownerOf("tenant/a")
		r := s.request(other, http.MethodGet, "/tenants/a", nil)
		r.Header.Set("Connection", "Upgrade")
		r.Header.Set("Upgrade", "wébsocket")
		require.Equal(t, http.StatusBadRequest, s.do(r).status)
	})
}

func TestServerSentEventsPassAndEndWithTheTerm(t *testing.T) {
	withSite(t, func(t *testing.T, s *site) {
		s.handler = func(uint64) http.HandlerFunc {
			return func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("Content-Type", "text/event-stream")
				fmt.Fprint(w, "data: first\n")
				w.(http.Flusher).Flush()
				<-r.Context().Done()
				fmt.Fprint(w, "data: last\n")
			}
		}
		s.start()
		owner, other := s.ownerOf("tenant/a")
		r := s.request(other, http.MethodGet, "/tenants/a", nil)
		r.Header.Set("Accept", "text/event-stream")
		resp, err := s.client.Do(r)
		require.NoError(t, err)
		defer resp.Body.Close()
		events := bufio.NewScanner(resp.Body)
		require.True(t, events.Scan())
		require.Equal(t, "data: first", events.Text())

		time.Sleep(time.Minute)
		start := time.Now()
		s.stop(owner)
		require.True(t, events.Scan())
		require.Equal(t, "data: last", events.Text())
		require.Less(t, time.Since(start), 5*time.Second, "a stream is not drained")
	})
}

func TestForwardedEventsDoNotDelayAShutdown(t *testing.T) {
	withSite(t, func(t *testing.T, s *site) {
		s.handler = func(uint64) http.HandlerFunc {
			return func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("Content-Type", "text/event-stream")
				fmt.Fprint(w, "data: first\n\n")
				w.(http.Flusher).Flush()
				select {
				case <-r.Context().Done():
				case <-time.After(65 * time.Second):
					fmt.Fprint(w, "data: last\n\n")
				}
			}
		}
		s.start()
		_, other := s.ownerOf("tenant/a")
		server := s.pod(other).server
		time.AfterFunc(time.Minute, func() { assert.NoError(t, server.Shutdown(context.Background())) })
		finite, endless := s.request(other, http.MethodPost, "/tenants/a", nil), s.request(other, http.MethodGet, "/tenants/a", nil)
		finite.Header.Set("Accept", "application/json, text/event-stream")
		endless.Header.Set("Accept", "text/event-stream")
		whole := make(chan answer, 1)
		go func() { whole <- s.do(finite) }()
		got := s.do(endless)
		require.Equal(t, "data: first\n\ndata: last\n\n", (<-whole).body)
		require.Equal(t, "data: first\n\n", got.body)
		require.Less(t, got.took, time.Minute+time.Second)
		require.Empty(t, got.header.Get("Quorumlock-Routed"))
	})
}

func TestWebSocketPassesAndEndsWithTheTerm(t *testing.T) {
	withSite(t, func(t *testing.T, s *site) {
		s.handler = func(uint64) http.HandlerFunc {
			return func(w http.ResponseWriter, r *http.Request) { // it ignores its context
				conn, _, err := w.(http.Hijacker).Hijack()
				assert.NoError(t, err)
				fmt.Fprint(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
				go io.Copy(conn, conn)
			}
		}
		s.start()
		owner, other := s.ownerOf("tenant/a")
		var sockets []*bufio.Scanner
		for _, id := range []uint64{owner, other} {
			r := s.request(id, http.MethodGet, "/tenants/a", nil)
			r.Header.Set("Connection", "Upgrade")
			r.Header.Set("Upgrade", "websocket")
			resp, err := s.client.Do(r)
			require.NoError(t, err)
			defer resp.Body.Close()
			require.Equal(t, http.StatusSwitchingProtocols, resp.StatusCode)
			time.Sleep(time.Minute)
			fmt.Fprintln(resp.Body.(io.Writer), "ping")
			socket := bufio.NewScanner(resp.Body)
			require.True(t, socket.Scan())
			require.Equal(t, "ping", socket.Text())
			sockets = append(sockets, socket)
		}

		start := time.Now()
		s.pod(owner).cancel()
		for _, socket := range sockets {
			require.False(t, socket.Scan())
		}
		require.Less(t, time.Since(start), 3*time.Second)
	})
}
