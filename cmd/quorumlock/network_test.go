package main

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/simnet"
)

// listen opens a port that dial reaches.
var listen = func() (net.Listener, error) { return net.Listen("tcp", "127.0.0.1:0") }

// inBubble runs a test on simulated time. Its servers and the tool share a simulated loopback interface, on which port 1
// refuses connections. It replaces package variables, so the test must not be parallel.
func inBubble(t *testing.T, test func(*testing.T)) {
	t.Setenv(urlVar, "") // which also panics in a parallel test
	realListen, realDial, realSignals := listen, dial, forwardedSignals
	defer func() { listen, dial, forwardedSignals = realListen, realDial, realSignals }()
	forwardedSignals = nil // package signal cannot send on a bubble's channel
	synctest.Test(t, func(t *testing.T) {
		host, port := simnet.New(simnet.Config{}).NewHost(""), 8000
		host.Take(netip.MustParseAddr("127.0.0.1")) // to which HTTP_PROXY does not apply
		listen = func() (net.Listener, error) {
			port++
			l, err := host.Listen(fmt.Sprint(":", port))
			return loopbackListener{l, port}, err
		}
		dial = func(ctx context.Context, _, address string) (net.Conn, error) { return host.Dial(ctx, address) }
		test(t)
	})
}

// A loopbackListener reports the loopback address of its host instead of the first one.
type loopbackListener struct {
	net.Listener
	port int
}

func (l loopbackListener) Addr() net.Addr {
	return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: l.port}
}

// newUnstartedServer is httptest.NewUnstartedServer, in a bubble or not. The server closes when the test ends.
func newUnstartedServer(t *testing.T, h http.Handler) *httptest.Server {
	l, err := listen()
	require.NoError(t, err)
	s := &httptest.Server{Listener: l, Config: &http.Server{Handler: h}}
	t.Cleanup(s.Close)
	return s
}

func newServer(t *testing.T, h http.Handler) *httptest.Server {
	s := newUnstartedServer(t, h)
	s.Start()
	s.Client().Transport.(*http.Transport).DialContext = dial
	return s
}
