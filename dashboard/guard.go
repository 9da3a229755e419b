package dashboard

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"
)

// hostAllowed reports whether a request may name this host. A page elsewhere whose own
// name was made to resolve to this server's address ("DNS rebinding") is of the same
// origin to the browser, and the server sees a connection from where the browser runs;
// but the request still carries that other name.
func (h *handler) hostAllowed(host string) bool {
	host = strings.ToLower(strings.TrimSuffix(hostOf(host), "."))
	if slices.ContainsFunc(h.opts.AllowedHosts, func(allowed string) bool {
		return allowed == "*" || strings.EqualFold(strings.TrimSuffix(allowed, "."), host)
	}) {
		return true
	}
	if _, err := netip.ParseAddr(host); err == nil || host == "localhost" || strings.HasSuffix(host, ".localhost") {
		return true // nobody else can have such a name resolved
	}
	for _, address := range h.node.Status().Voters {
		if strings.EqualFold(strings.TrimSuffix(hostOf(address), "."), host) {
			return true
		}
	}
	return false
}

// hostOf returns the host of an address that may have a port.
func hostOf(address string) string {
	if host, _, err := net.SplitHostPort(address); err == nil {
		return host
	}
	return strings.TrimSuffix(strings.TrimPrefix(address, "["), "]")
}

// boundBody gives the client so long to send its body, whether this handler reads it
// or only net/http does, which reads what is left once a request was answered. What wraps
// the server's ResponseWriter may hide the deadline: the server's own ReadTimeout is all
// that bounds it then.
func boundBody(w http.ResponseWriter, most time.Duration) {
	_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(most))
}

// places bound how many requests of a kind are served at once, and how many of them for
// one client.
type places struct {
	mu    sync.Mutex
	taken int
	by    map[string]int
}

// take takes a place for something, of most and of each client's. free gives it back. The
// error is a *failure.
func (p *places) take(what, client string, most, each int) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.taken >= most:
		return &failure{http.StatusServiceUnavailable, fmt.Sprintf("Too many %s: the limit is %d.", what, most)}
	case p.by[client] >= each:
		return &failure{http.StatusTooManyRequests, fmt.Sprintf("Too many %s: the limit is %d per client.", what, each)}
	}
	if p.by == nil {
		p.by = make(map[string]int)
	}
	p.taken++
	p.by[client]++
	return nil
}

func (p *places) free(client string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.taken--
	if p.by[client]--; p.by[client] == 0 {
		delete(p.by, client)
	}
}

// client tells clients apart: by who they are, if the application knows, and otherwise by
// the address that they come from.
func (h *handler) client(r *http.Request) string {
	if h.opts.User != nil {
		if user := h.opts.User(r); user != "" {
			return "user " + user
		}
	}
	return hostOf(r.RemoteAddr)
}
