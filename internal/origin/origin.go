// Package origin tells whether an HTTP request comes from this machine. Every handler of the library uses it, since a
// caller from another machine needs credentials.
package origin

import (
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
)

// proxyHeaders begin the names of the headers that proxies, tunnels and the sidecars of service meshes add.
var proxyHeaders = []string{"Forwarded", "Via", "X-Forwarded-", "X-Real-Ip", "X-Envoy-", "L5d-"}

// IsLocal reports whether r comes from a program on this machine, and not through a proxy on this machine.
//
// A tunnel that copies bytes, such as kubectl port-forward or ssh -L, leaves no sign. So its user counts as local, and
// the tunnel has checked that user's credentials.
func IsLocal(r *http.Request) bool { return hasLocalConnection(r) && !showsProxy(r) }

func hasLocalConnection(r *http.Request) bool {
	local, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	if !ok {
		return false
	}
	// Both ends count, because Istio's sidecar connects from a loopback address to the pod's own address.
	return local.Network() == "unix" || isLoopback(local.String()) && isLoopback(r.RemoteAddr)
}

func isLoopback(address string) bool {
	parsed, err := netip.ParseAddrPort(address)
	return err == nil && parsed.Addr().IsLoopback()
}

func showsProxy(r *http.Request) bool {
	for name := range r.Header {
		if slices.ContainsFunc(proxyHeaders, func(prefix string) bool { return strings.HasPrefix(name, prefix) }) {
			return true
		}
	}
	// By default, neither HAProxy nor nginx adds a header. But HAProxy passes on the name that its caller used, and nginx
	// before 1.29.7 speaks HTTP/1.0.
	return !namesThisMachine(r.Host) || !r.ProtoAtLeast(1, 1)
}

// namesThisMachine reports whether a Host header can mean only the sender's own machine. That also keeps out a web page
// whose own name resolves to loopback (DNS rebinding).
func namesThisMachine(header string) bool {
	host := (&url.URL{Host: header}).Hostname()
	if ip, err := netip.ParseAddr(host); err == nil {
		return ip.IsLoopback() || ip.IsUnspecified()
	}
	host = strings.TrimSuffix(strings.ToLower(host), ".")
	return host == "" || host == "localhost" || strings.HasSuffix(host, ".localhost")
}
