package remote

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/locktest"
	"github.com/quorumlock/quorumlock/remote/quorumlockv1"
	"github.com/quorumlock/quorumlock/remote/quorumlockv1/quorumlockv1connect"
)

// A memoryPort is a listener for a synctest bubble. While it is frozen it accepts connections and buffers what is
// sent, as the kernel does for a stopped process.
type memoryPort struct {
	accepted chan net.Conn
	closed   chan struct{}
	close    func()

	mu     sync.Mutex
	thawed chan struct{} // closed unless it is frozen
}

func newMemoryPort() *memoryPort {
	p := &memoryPort{accepted: make(chan net.Conn), closed: make(chan struct{}), thawed: make(chan struct{})}
	p.close = sync.OnceFunc(func() { close(p.closed) })
	close(p.thawed)
	return p
}

func (p *memoryPort) Addr() net.Addr { return &net.TCPAddr{} }
func (p *memoryPort) Close() error   { p.close(); return nil }

func (p *memoryPort) Accept() (net.Conn, error) {
	select {
	case c := <-p.accepted:
		return c, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p *memoryPort) freeze() (thaw func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	thawed := make(chan struct{})
	p.thawed = thawed
	return func() { close(thawed) }
}

func (p *memoryPort) dial(context.Context, string, string) (net.Conn, error) {
	client, near := net.Pipe()
	far, server := net.Pipe()
	select {
	case p.accepted <- server:
	case <-p.closed:
		return nil, errors.New("connection refused")
	}
	go p.carry(far, near)
	go p.carry(near, far)
	return client, nil
}

func (p *memoryPort) carry(to, from net.Conn) {
	defer to.Close()
	underway := make(chan []byte, 4096)
	go func() {
		defer close(underway)
		for b := make([]byte, 16<<10); ; {
			n, err := from.Read(b)
			if err != nil {
				return
			}
			underway <- slices.Clone(b[:n])
		}
	}()
	for piece := range underway {
		p.mu.Lock()
		thawed := p.thawed
		p.mu.Unlock()
		select {
		case <-thawed:
			_, _ = to.Write(piece)
		case <-p.closed:
		}
	}
}

// A proxyRig is five replicas with the default times behind a proxy, all in a synctest bubble.
type proxyRig struct {
	*locktest.Cluster
	t       *testing.T
	proxy   *proxy
	front   *http.Transport
	ports   map[uint64]*memoryPort
	servers map[uint64]*http.Server

	mu    sync.Mutex
	calls []seenCall
	hook  func(replica uint64, r *http.Request) // runs before a replica serves a call that is no probe
}

type seenCall struct {
	replica uint64
	method  string // "probe" for one
}

// newProxyRig has the proxy speak TLS to the replicas if it gets a server with a certificate.
func newProxyRig(t *testing.T, secure *httptest.Server, replicas ...string) *proxyRig {
	g := &proxyRig{t: t, ports: map[uint64]*memoryPort{}, servers: map[uint64]*http.Server{}}
	g.Cluster = locktest.New(t, locktest.Config{Seed: 1, Options: func(o *quorumlock.Options) {
		o.ElectionTimeout, o.SessionTTL, o.Logger = time.Second, 10*time.Second, nil
	}})
	var conf *tls.Config
	if secure != nil {
		conf = &tls.Config{InsecureSkipVerify: true} // the certificate is not for these addresses
	}
	byAddress := map[string]*memoryPort{}
	var all, ips []string
	for _, id := range g.Replicas() {
		for n := g.Node(id); n.Status().Level < n.Status().MaxLevel; {
			time.Sleep(100 * time.Millisecond)
			synctest.Wait()
		}
		ip := fmt.Sprint("127.0.0.", id)
		g.ports[id], g.servers[id] = serveInMemory(t, g.observe(id, NewHandler(g.Node(id), HandlerOptions{Authorize: allowAll})), secure)
		all, ips, byAddress[ip+":7100"] = append(all, ip+":7100"), append(ips, ip), g.ports[id]
	}
	if replicas == nil {
		replicas = all
	}
	handler, err := NewProxy(replicas, conf)
	require.NoError(t, err)
	g.proxy = handler.(*longLivedLimiter).next.(*proxy)
	g.proxy.pool.lookup = func(_ context.Context, host string) ([]string, error) {
		if host == "all.test" {
			return slices.Clone(ips), nil
		}
		return []string{host}, nil
	}
	g.proxy.pool.dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		return byAddress[address].dial(ctx, network, address)
	}
	door, _ := serveInMemory(t, handler, nil)
	g.front = newHTTP2Transport(nil)
	g.front.DialContext = door.dial
	return g
}

// memoryConnKey is the key of the connection in the context of a request.
type memoryConnKey struct{}

func serveInMemory(t *testing.T, h http.Handler, secure *httptest.Server) (*memoryPort, *http.Server) {
	port, server := newMemoryPort(), &http.Server{Handler: h, Protocols: Protocols(), ErrorLog: log.New(io.Discard, "", 0)}
	server.ConnContext = func(ctx context.Context, c net.Conn) context.Context {
		return context.WithValue(ctx, memoryConnKey{}, c)
	}
	if secure != nil {
		server.TLSConfig = &tls.Config{Certificates: secure.TLS.Certificates}
		go func() { _ = server.ServeTLS(port, "", "") }()
	} else {
		go func() { _ = server.Serve(port) }()
	}
	t.Cleanup(func() {
		_ = server.Close()
		port.close()
		time.Sleep(probeGrace) // for the last round of probes to end
	})
	return port, server
}

func (g *proxyRig) observe(replica uint64, h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		method := filepath.Base(r.URL.Path)
		if method == "KeepAlive" && r.ContentLength == int64(len(probeBody)) && r.Header.Get("Content-Type") == "application/json" {
			method = "probe"
		}
		g.mu.Lock()
		g.calls = append(g.calls, seenCall{replica, method})
		hook := g.hook
		g.mu.Unlock()
		if hook != nil && method != "probe" {
			hook(replica, r)
		}
		h.ServeHTTP(w, r)
	})
}

func (g *proxyRig) before(hook func(replica uint64, r *http.Request)) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.hook = hook
}

// reached returns the replicas that calls of a method came to, in order, and forgets them.
func (g *proxyRig) reached(method string) (replicas []uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.calls = slices.DeleteFunc(g.calls, func(c seenCall) bool {
		if c.method == method {
			replicas = append(replicas, c.replica)
		}
		return c.method == method
	})
	return replicas
}

// replicaFaults make a replica ill. heal is nil if it stays so.
var replicaFaults = map[string]func(g *proxyRig, replica uint64) (heal func()){
	"dead": func(g *proxyRig, replica uint64) func() {
		g.Isolate(replica) // first, or it would tell the others that its callers have hung up
		_ = g.servers[replica].Close()
		return nil
	},
	"frozen": func(g *proxyRig, replica uint64) func() {
		thaw := g.ports[replica].freeze()
		g.Isolate(replica)
		return func() { thaw(); g.Heal() }
	},
	"cut off": func(g *proxyRig, replica uint64) func() {
		g.Isolate(replica)
		return g.Heal
	},
}

func (g *proxyRig) client(options ...connect.ClientOption) quorumlockv1connect.LockServiceClient {
	return quorumlockv1connect.NewLockServiceClient(&http.Client{Transport: g.front}, "http://door.test", options...)
}

func (g *proxyRig) within(d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(g.t.Context(), d)
	g.t.Cleanup(cancel)
	return ctx
}

func (g *proxyRig) open(name string, ttl time.Duration) string {
	s, err := g.client().OpenSession(g.within(5*time.Second), &quorumlockv1.OpenSessionRequest{Client: name, Numbered: true, TtlMs: toMillis(ttl)})
	require.NoError(g.t, err)
	return s.SessionId
}

// take acquires a free lock.
func (g *proxyRig) take(session, name string, number uint64) *quorumlockv1.AcquireResponse {
	r := &quorumlockv1.AcquireRequest{SessionId: session, Name: name, Number: number}
	a, err := g.client().Acquire(g.within(15*time.Second), r)
	require.NoError(g.t, err)
	require.True(g.t, a.Granted)
	return a
}

func (g *proxyRig) followers() []uint64 {
	followers, err := g.Followers(g.t.Context())
	require.NoError(g.t, err)
	return followers
}

// wireProtocols are the ways in which a caller may speak.
var wireProtocols = map[string][]connect.ClientOption{
	"gRPC":               {connect.WithGRPC()},
	"gRPC-Web with gzip": {connect.WithGRPCWeb(), connect.WithSendGzip()},
	"Connect with JSON":  {connect.WithProtoJSON()},
}
