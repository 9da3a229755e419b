package remote

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A machine has the network and the clock of a test's HTTP servers and clients.
type machine struct {
	newAddress func() string
	listen     func(address string) (net.Listener, error)
	dial       dialFunc
	base       quorumlock.Options // for connectOver
}

func realMachine(t *testing.T) machine {
	return machine{
		newAddress: func() string { return testenv.FreeAddresses(t, 1)[0] },
		listen:     func(address string) (net.Listener, error) { return net.Listen("tcp", address) },
		dial:       new(net.Dialer).DialContext,
	}
}

// simulatedMachine is a new host on the network of c.
func simulatedMachine(c *testcluster.Cluster) machine {
	host, port := c.Net.NewHost(""), 7100
	host.SetRoundTrip(10 * time.Millisecond) // so that a fault meets calls that are under way
	m := machine{
		newAddress: func() string { port++; return fmt.Sprint(host.IP(), ":", port) },
		listen:     host.Listen,
		dial:       func(ctx context.Context, _, address string) (net.Conn, error) { return host.Dial(ctx, address) },
	}
	probe.Install(&m.base, &lab.Hardware{Clock: lab.NewClock().Now})
	c.T.Cleanup(func() { time.Sleep(probeGrace) }) // for connections and a proxy's last probes to end
	return m
}

// serve starts a server, which the caller closes.
func (m machine) serve(t *testing.T, address string, h http.Handler) *http.Server {
	l, err := m.listen(address)
	require.NoError(t, err)
	server := &http.Server{Handler: h, Protocols: Protocols()}
	go func() { _ = server.Serve(l) }()
	return server
}
