package router

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/routing"
	"github.com/quorumlock/quorumlock/internal/spread"
)

const (
	// maxIdleConns is the number of connections that stay open to each other process. Each request in progress needs one.
	maxIdleConns    = 256
	idleConnTimeout = 90 * time.Second
	// keepAliveInterval is that of TCP's probes, which end a stream from a dead machine.
	keepAliveInterval = 5 * time.Second
)

// A Router makes the handlers that route the requests of one HTTP server. It works until its node closes.
type Router struct {
	node      *quorumlock.Node
	table     *routing.Table
	lifetime  context.Context
	self      endpoint // its host may be empty
	transport *http.Transport
	log       *slog.Logger
	proxyLog  *log.Logger
	shutdowns shutdowns

	mu         sync.Mutex
	spreads    map[string]*spreadOwners // by prefix
	singletons map[string]*leader
}

// An Option configures a Router. A nil Option is ignored.
type Option func(*Router)

// Transport sets how the router connects to the other processes. For HTTPS, its TLSClientConfig must accept their
// certificates. The router uses a copy of the transport, with HTTP/1.1 and without its Proxy.
func Transport(transport *http.Transport) Option {
	return func(r *Router) {
		if transport != nil {
			r.transport = transport.Clone()
		}
	}
}

// New returns a router for the HTTP server at the given address, such as ":8080" or "https://:8443". Without a host, it uses
// the host at which the other instances reach this node. A remote client has none, and must name its host.
//
// The terms of the routed elections publish that address as their value. If you pass election.Value, it must be such an
// address too, with a host.
//
// The error matches quorumlock.ErrInvalid.
func New(node *quorumlock.Node, address string, opts ...Option) (*Router, error) {
	if node == nil {
		return nil, fmt.Errorf("router: %w", check.NilError("node"))
	}
	core := door.Core(node)
	self, ok := parseEndpoint(address)
	if !ok {
		return nil, fmt.Errorf("router: %w", check.Invalid("address", check.Quote(address),
			`must be that of this process's HTTP server, such as ":8080", "10.0.0.5:8080" or "https://:8443"`))
	}
	if _, isClient := core.Client(); isClient && self.host == "" {
		return nil, fmt.Errorf("router: %w", check.Invalid("address", check.Quote(address), "must have a host, since a remote client does not know its own"))
	}
	r := &Router{
		node: node, table: door.Routes(node), lifetime: core.SessionManager().Ctx, self: self,
		transport:  new(http.Transport),
		log:        core.Logger(),
		proxyLog:   slog.NewLogLogger(core.Logger().Handler(), slog.LevelWarn),
		spreads:    make(map[string]*spreadOwners),
		singletons: make(map[string]*leader),
	}
	for _, opt := range opts {
		if opt != nil {
			opt(r)
		}
	}
	prepare(r.transport)
	context.AfterFunc(r.lifetime, r.transport.CloseIdleConnections)
	return r, nil
}

// prepare sets what forwarding relies on, and the defaults that suit it.
func prepare(t *http.Transport) {
	t.Proxy = nil
	t.Protocols = new(http.Protocols)
	t.Protocols.SetHTTP1(true)
	if t.TLSClientConfig != nil {
		t.TLSClientConfig.NextProtos = nil // a copy of a transport that has spoken HTTP/2 would offer it
	}
	t.DisableCompression = true
	t.ExpectContinueTimeout = 2 * patience // each attempt has a limit of its own
	t.MaxIdleConns = 0
	t.MaxIdleConnsPerHost = max(t.MaxIdleConnsPerHost, maxIdleConns)
	if t.IdleConnTimeout == 0 {
		t.IdleConnTimeout = idleConnTimeout
	}
	if t.DialContext == nil {
		keepAlive := net.KeepAliveConfig{Enable: true, Idle: keepAliveInterval, Interval: keepAliveInterval, Count: 3}
		t.DialContext = (&net.Dialer{Timeout: patience, KeepAliveConfig: keepAlive}).DialContext
	}
}

// ByKey returns a handler that passes each request to next, in the process that runs the request's key. prefix is that of
// election.Spread. Both processes call key, so it must not read the body.
//
// Middleware in front of the handler runs in both processes, and sees the forwarding process as the RemoteAddr in the second.
// So put what must happen once into next.
//
// ByKey panics if an argument is nil, or if Spread would refuse the prefix.
func (r *Router) ByKey(prefix string, key func(*http.Request) string, next http.Handler) http.Handler {
	if key == nil || next == nil {
		panic("router: ByKey needs a key function and a handler")
	}
	if err := spread.CheckPrefix(prefix); err != nil {
		panic(fmt.Errorf("router: %w", err))
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	route := routing.Route{Name: prefix, IsPrefix: true, Address: r.address}
	if r.spreads[prefix] == nil {
		r.spreads[prefix] = watchSpread(r, prefix)
		r.table.AddRoute(route)
	}
	nameOf := func(req *http.Request) string { return prefix + key(req) }
	return &handler{Router: r, route: route, nameOf: nameOf, owners: r.spreads[prefix], next: next}
}

// ToLeader is like ByKey for a singleton. name is that of election.Run.
func (r *Router) ToLeader(name string, next http.Handler) http.Handler {
	if next == nil {
		panic("router: ToLeader needs a handler")
	}
	if err := check.Name(name); err != nil {
		panic(fmt.Errorf("router: %w", err))
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	route := routing.Route{Name: name, Address: r.address}
	if r.singletons[name] == nil {
		r.singletons[name] = watchLeader(r, name)
		r.table.AddRoute(route)
	}
	return &handler{Router: r, route: route, nameOf: func(*http.Request) string { return name }, owners: r.singletons[name], next: next}
}

// address returns what the terms of this process publish, or "" until the node knows its host.
func (r *Router) address() string {
	self := r.self
	if self.host == "" {
		self.host, _, _ = net.SplitHostPort(door.Core(r.node).Address())
	}
	if self.host == "" {
		return ""
	}
	return self.String()
}
