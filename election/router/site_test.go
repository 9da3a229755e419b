package router_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/election/router"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/routing"
	"github.com/quorumlock/quorumlock/internal/testing/simnet"
	"github.com/quorumlock/quorumlock/locktest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var tenants = []string{"a", "b", "c", "d", "e", "f"}

// A site is a service on simulated time, with the timeouts of production. Its pods serve /tenants/{tenant} by key, and
// /exporter at the leader. A test sets the fields of the program before it calls start.
type site struct {
	*locktest.Cluster
	t       *testing.T
	network *simnet.Network
	outside *simnet.Host
	client  *http.Client

	// The program. By default, the functions run until their context ends.
	handler    func(id uint64) http.HandlerFunc
	lead       func(ctx context.Context, name string, term *election.Term) error
	middleware func(http.Handler) http.Handler
	options    []election.Option
	serverTLS  *tls.Config
	routerTLS  *tls.Config

	mu    sync.Mutex
	pods  map[uint64]*pod
	hosts map[string]*simnet.Host // by the host of the node
	dials int                     // between pods
	log   strings.Builder
}

type pod struct {
	host   *simnet.Host
	server *http.Server
	cancel func()
	jobs   sync.WaitGroup
}

func withSite(t *testing.T, test func(*testing.T, *site)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		// net/http lingers on a connection with an unread body, and must end within the bubble.
		t.Cleanup(func() { time.Sleep(time.Minute) })
		s := &site{t: t, network: simnet.New(simnet.Config{KeepAlive: 20 * time.Second}), pods: map[uint64]*pod{}, hosts: map[string]*simnet.Host{}}
		s.handler = echo
		s.middleware = func(next http.Handler) http.Handler { return next }
		s.lead = func(ctx context.Context, _ string, _ *election.Term) error {
			<-ctx.Done()
			return nil
		}
		s.Cluster = locktest.New(t, locktest.Config{Instances: 3, Options: func(o *quorumlock.Options) {
			o.ElectionTimeout, o.SessionTTL = time.Second, quorumlock.DefaultSessionTTL
			o.Logger = slog.New(slog.NewTextHandler(s, &slog.HandlerOptions{Level: slog.LevelWarn}))
		}})
		s.outside = s.network.NewHost("")
		s.client = &http.Client{Transport: &http.Transport{
			DialContext:       func(ctx context.Context, _, address string) (net.Conn, error) { return s.outside.Dial(ctx, address) },
			TLSClientConfig:   &tls.Config{InsecureSkipVerify: true},
			DisableKeepAlives: true,
		}}
		t.Cleanup(func() {
			for _, p := range s.pods {
				p.cancel()
				_ = p.server.Close()
			}
			for _, p := range s.pods {
				p.jobs.Wait()
			}
		})
		test(t, s)
	})
}

// Write takes the log of the nodes.
func (s *site) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.log.Write(p)
}

func (s *site) logged() string {
	synctest.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.log.String()
}

// echo answers with its pod, its term and the request's body.
func echo(id uint64) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		term := router.Term(r.Context())
		fmt.Fprintf(w, "pod %d, %s, token %s: %s", id, term.Name(), term.Token(), body)
	}
}

// start runs the program in all pods, and waits until they are established members.
func (s *site) start() {
	for _, id := range s.Replicas() {
		s.startPod(id)
	}
	time.Sleep(15 * time.Second)
}

func (s *site) startPod(id uint64) {
	node := s.Node(id)
	ctx, cancel := context.WithCancel(context.Background())
	p := &pod{host: s.hostOf(node), cancel: cancel}
	address := ":80"
	if s.serverTLS != nil {
		address = "https://:80"
	}
	routes, err := router.New(node, address, router.Transport(&http.Transport{DialContext: s.dialFrom(p.host), TLSClientConfig: s.routerTLS}))
	require.NoError(s.t, err)
	mux := http.NewServeMux()
	mux.Handle("/tenants/{tenant}", routes.ByKey("tenant/", func(r *http.Request) string { return r.PathValue("tenant") }, s.handler(id)))
	mux.Handle("/keyless", routes.ByKey("tenant/", func(r *http.Request) string { return r.PathValue("tenant") }, s.handler(id)))
	mux.Handle("/exporter", routes.ToLeader("exporter", s.handler(id)))
	mux.Handle("/misspelled/{tenant}", routes.ByKey("tenants/", func(r *http.Request) string { return r.PathValue("tenant") }, s.handler(id)))

	p.host.Boot()
	listener, err := p.host.Listen(netip.AddrPortFrom(p.host.IP(), 80).String())
	require.NoError(s.t, err)
	if s.serverTLS != nil {
		listener = tls.NewListener(listener, s.serverTLS)
	}
	p.server = &http.Server{Handler: s.middleware(mux), ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelWarn)}
	routing.ExposeConns(p.server) // as app.Serve does
	go p.server.Serve(listener)
	lead := func(ctx context.Context, term *election.Term) error { return s.lead(ctx, term.Name(), term) }
	p.jobs.Go(func() { _ = election.Run(ctx, node, "exporter", lead, s.options...) })
	p.jobs.Go(func() {
		list := func(context.Context) ([]string, error) { return tenants, nil }
		_ = election.Spread(ctx, node, "tenant/", list, func(ctx context.Context, _ string, term *election.Term) error { return lead(ctx, term) }, s.options...)
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pods[id] = p
}

// hostOf returns the machine of a node. The nodes themselves use another simulated network.
func (s *site) hostOf(node *quorumlock.Node) *simnet.Host {
	name, _, err := net.SplitHostPort(door.Core(node).Address())
	require.NoError(s.t, err)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.hosts[name] == nil {
		s.hosts[name] = s.network.NewHost("")
		s.hosts[name].SetRoundTrip(2 * time.Millisecond)
	}
	return s.hosts[name]
}

func (s *site) dialFrom(from *simnet.Host) func(ctx context.Context, network, address string) (net.Conn, error) {
	return func(ctx context.Context, _, address string) (net.Conn, error) {
		name, port, _ := net.SplitHostPort(address)
		s.mu.Lock()
		s.dials++
		to := s.hosts[name]
		s.mu.Unlock()
		if !assert.NotNil(s.t, to, "the router dials %s", address) {
			return nil, net.ErrClosed
		}
		ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
		defer cancel()
		return from.Dial(ctx, net.JoinHostPort(to.IP().String(), port))
	}
}

func (s *site) pod(id uint64) *pod {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.pods[id]
}

func (s *site) ids() []uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Sorted(maps.Keys(s.pods))
}

func (s *site) remove(id uint64) *pod {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer delete(s.pods, id)
	return s.pods[id]
}

// stop is SIGTERM under app.Serve, after the load balancer has dropped the pod.
func (s *site) stop(id uint64) {
	p := s.remove(id)
	time.Sleep(100 * time.Millisecond)
	p.cancel()
	ctx, cancel := context.WithTimeout(s.t.Context(), 10*time.Second)
	defer cancel()
	require.NoError(s.t, p.server.Shutdown(ctx))
	p.jobs.Wait()
	require.NoError(s.t, s.Remove(s.t.Context(), id))
	p.host.Kill()
}

// kill ends a pod at once. cut is Kill for a process, and Crash for a machine.
func (s *site) kill(id uint64, cut func(*simnet.Host)) {
	p := s.remove(id)
	cut(p.host)
	require.NoError(s.t, s.Crash(id))
	_ = p.server.Close()
	p.cancel()
	p.jobs.Wait()
}

func (s *site) url(id uint64, path string) string {
	scheme := "http"
	if s.serverTLS != nil {
		scheme = "https"
	}
	return fmt.Sprintf("%s://%s:80%s", scheme, s.pod(id).host.IP(), path)
}

func (s *site) request(id uint64, method, path string, body io.Reader) *http.Request {
	r, err := http.NewRequest(method, s.url(id, path), body)
	require.NoError(s.t, err)
	return r
}

type answer struct {
	status int // 0 if the request has failed
	header http.Header
	body   string
	took   time.Duration
}

func (s *site) do(r *http.Request) answer {
	start := time.Now()
	resp, err := s.client.Do(r)
	if err != nil {
		return answer{body: err.Error()}
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return answer{body: err.Error()}
	}
	return answer{resp.StatusCode, resp.Header, string(body), time.Since(start)}
}

func (s *site) post(id uint64, path, body string) answer {
	return s.do(s.request(id, http.MethodPost, path, strings.NewReader(body)))
}

// ownerOf returns the pod that holds a lock, and another pod.
func (s *site) ownerOf(name string) (owner, other uint64) {
	leader, err := election.LeaderOf(s.t.Context(), s.Node(s.ids()[0]), name)
	require.NoError(s.t, err)
	for _, id := range s.ids() {
		if leader.Owner == fmt.Sprint("instance-", id) {
			owner = id
		} else {
			other = id
		}
	}
	require.NotZero(s.t, owner, leader.Owner)
	return owner, other
}

// requireEcho checks that a response is that of echo in the current term of an election.
func (s *site) requireEcho(got answer, name, body string) {
	s.t.Helper()
	owner, _ := s.ownerOf(name)
	leader, err := election.LeaderOf(s.t.Context(), s.Node(owner), name)
	require.NoError(s.t, err)
	require.Equal(s.t, fmt.Sprintf("pod %d, %s, token %s: %s", owner, name, leader.Token, body), got.body)
}

// routes has a path of each kind, by the name of its election.
var routes = map[string]string{"tenant/a": "/tenants/a", "exporter": "/exporter"}

// withEachRoute runs a test for a key and for a singleton.
func withEachRoute(t *testing.T, test func(t *testing.T, s *site, name, path string)) {
	for name, path := range routes {
		t.Run(name, func(t *testing.T) { withSite(t, func(t *testing.T, s *site) { test(t, s, name, path) }) })
	}
}
