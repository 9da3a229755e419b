package testenv

import (
	"context"
	"net"
	"net/http"
)

// Local returns a copy of r as a server receives it from a program on its own machine. The handlers take a plain
// request of httptest for one from another machine.
func Local(r *http.Request) *http.Request {
	r = r.WithContext(context.WithValue(r.Context(), http.LocalAddrContextKey, &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 80}))
	r.RemoteAddr, r.Host = "127.0.0.1:1234", "localhost"
	return r
}
