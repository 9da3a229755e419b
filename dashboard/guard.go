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

// authorizeRead asks Options.Authorize whether a client on another machine may read.
func (h *handler) authorizeRead(r *http.Request) error {
	a := Action{Kind: Read}
	if h.opts.User != nil {
		a.By = h.opts.User(r)
	}
	if err := h.opts.Authorize(r, a); err != nil {
		return &httpError{http.StatusForbidden, "Not allowed to read from another machine (dashboard.Read): " + err.Error()}
	}
	return nil
}

// hostAllowed reports whether a request's Host header is acceptable. The check prevents DNS rebinding, in which another
// site resolves its own name to this server's address. The browser then treats the dashboard as same-origin, and the
// server sees a connection from the user's machine, but the Host header still carries the other site's name.
func (h *handler) hostAllowed(host string) bool {
	host = strings.ToLower(strings.TrimSuffix(hostOf(host), "."))
	if slices.ContainsFunc(h.opts.AllowedHosts, func(allowed string) bool {
		return allowed == "*" || strings.EqualFold(strings.TrimSuffix(allowed, "."), host)
	}) {
		return true
	}
	if _, err := netip.ParseAddr(host); err == nil || host == "localhost" || strings.HasSuffix(host, ".localhost") {
		return true // another site cannot control how these resolve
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

// setBodyDeadline limits the time to read the request body, both for this handler and for net/http, which drains the
// body after the response. Middleware that wraps the ResponseWriter may not support deadlines; then only the server's
// ReadTimeout applies.
func setBodyDeadline(w http.ResponseWriter, timeout time.Duration) {
	_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(timeout))
}

// A requestLimiter limits the number of concurrent requests of one kind, in total and per client.
type requestLimiter struct {
	mu        sync.Mutex
	active    int
	perClient map[string]int
}

// acquire admits a request, or returns an *httpError if a limit is reached. what names the requests in the error. After
// a successful acquire, the caller must call release.
func (l *requestLimiter) acquire(what, client string, maxTotal, maxPerClient int) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.active >= maxTotal:
		return &httpError{http.StatusServiceUnavailable, fmt.Sprintf("Too many %s: the limit is %d.", what, maxTotal)}
	case l.perClient[client] >= maxPerClient:
		return &httpError{http.StatusTooManyRequests, fmt.Sprintf("Too many %s: the limit is %d per client.", what, maxPerClient)}
	}
	if l.perClient == nil {
		l.perClient = make(map[string]int)
	}
	l.active++
	l.perClient[client]++
	return nil
}

func (l *requestLimiter) release(client string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.active--
	if l.perClient[client]--; l.perClient[client] == 0 {
		delete(l.perClient, client)
	}
}

// clientKey identifies the client of a request: by user name if Options.User provides one, and otherwise by IP address.
func (h *handler) clientKey(r *http.Request) string {
	if h.opts.User != nil {
		if user := h.opts.User(r); user != "" {
			return "user " + user
		}
	}
	return hostOf(r.RemoteAddr)
}
