package origin

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/netip"
	"net/url"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestIsLocal(t *testing.T) {
	for name, c := range map[string]struct {
		from, to, host, header string // by default, as from curl on this machine
		want                   bool
	}{
		"curl":                          {want: true},
		"IPv6":                          {from: "[::1]:40000", to: "[::1]:8080", host: "[::1]:8080", want: true},
		"IPv4 at a dual-stack listener": {from: "[::ffff:127.0.0.1]:40000", to: "[::ffff:127.0.0.1]:8080", want: true},
		"port-forward to another port":  {host: "LocalHost.:18080", want: true},
		"a subdomain of localhost":      {host: "app.localhost", want: true},
		"the wildcard address":          {host: "0.0.0.0:8080", want: true},
		"only a port":                   {host: ":8080", want: true},
		"a header of the caller":        {header: "X-Request-Id", want: true},

		"another machine":                      {from: "192.0.2.7:40000", to: "192.0.2.1:8080"},
		"this machine's public address":        {from: "192.0.2.1:40000", to: "192.0.2.1:8080"},
		"a sidecar":                            {from: "127.0.0.6:40000", to: "192.0.2.1:8080"},
		"a port that is forwarded to loopback": {from: "192.0.2.7:40000"},
		"an address that middleware has set":   {from: "127.0.0.1"},
		"the public name":                      {host: "app.example"},
		"a name that begins with localhost":    {host: "localhost.example"},
		"the public address":                   {host: "192.0.2.1:8080"},
		"Forwarded":                            {header: "Forwarded"},
		"Via":                                  {header: "via"},
		"X-Forwarded-For":                      {header: "X-Forwarded-For"},
		"X-Forwarded-Proto":                    {header: "x-forwarded-proto"},
		"X-Real-IP":                            {header: "X-Real-IP"},
		"Envoy":                                {header: "x-envoy-expected-rq-timeout-ms"},
		"Linkerd":                              {header: "l5d-client-id"},
	} {
		to := net.TCPAddrFromAddrPort(netip.MustParseAddrPort(cmp.Or(c.to, "127.0.0.1:8080")))
		r := httptest.NewRequestWithContext(context.WithValue(t.Context(), http.LocalAddrContextKey, to), http.MethodGet, "/", nil)
		r.RemoteAddr, r.Host = cmp.Or(c.from, "127.0.0.1:40000"), cmp.Or(c.host, "127.0.0.1:8080")
		if c.header != "" {
			r.Header.Set(c.header, "127.0.0.1")
		}
		require.Equal(t, c.want, IsLocal(r), name)
	}
}

func TestWhatIsKnownOfTheConnection(t *testing.T) {
	r := httptest.NewRequest(http.MethodGet, "http://localhost/", nil)
	r.RemoteAddr = "127.0.0.1:40000"
	require.False(t, IsLocal(r), "the server has not said where it listens")

	r = r.WithContext(context.WithValue(t.Context(), http.LocalAddrContextKey, &net.UnixAddr{Net: "unix", Name: "app.sock"}))
	r.RemoteAddr = "@"
	require.True(t, IsLocal(r))

	r.ProtoMinor = 0
	require.False(t, IsLocal(r), "HTTP/1.0 comes from nginx")
}

func TestProxyOnThisMachine(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = fmt.Fprint(w, IsLocal(r)) }))
	defer server.Close()
	target, err := url.Parse(server.URL)
	require.NoError(t, err)
	proxy := httptest.NewServer(httputil.NewSingleHostReverseProxy(target))
	defer proxy.Close()

	for s, want := range map[*httptest.Server]string{server: "true", proxy: "false"} {
		response, err := s.Client().Get(s.URL)
		require.NoError(t, err)
		body, err := io.ReadAll(response.Body)
		require.NoError(t, err)
		require.NoError(t, response.Body.Close())
		require.Equal(t, want, string(body))
	}
}
