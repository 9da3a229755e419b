package discovery_test

import (
	"bytes"
	"context"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
)

// A lateConn delays the reports that say that the instance at an address leaves, as the loss of a TCP segment would. Raft
// and the slots use other connections.
type lateConn struct {
	net.Conn
	from string
}

func (c lateConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	sender, _, _ := net.SplitHostPort(c.RemoteAddr().String())
	if strings.HasPrefix(c.from, sender+":") && bytes.Contains(b[:n], []byte(`"leaving":true`)) {
		time.Sleep(400 * time.Millisecond)
	}
	return n, err
}

type lateListener struct {
	net.Listener
	from string
}

func (l lateListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return lateConn{c, l.from}, nil
}

func delayLeaving(o *quorumlock.Options, from string) {
	platform := &probe.Overrides(o).Platform
	dial, listen := platform.Dial, platform.NetListen
	platform.Dial = func(ctx context.Context, address string) (net.Conn, error) {
		c, err := dial(ctx, address)
		if err != nil {
			return nil, err
		}
		return lateConn{c, from}, nil
	}
	platform.NetListen = func(address string) (net.Listener, error) {
		l, err := listen(address)
		if err != nil {
			return nil, err
		}
		return lateListener{l, from}, nil
	}
}

// The successor leads before it hears that the former leader leaves. By its old reports, its own vote is one too many.
func TestSuccessorOfALeavingLeaderKeepsTheSlots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(1)).Up()
		leader := d.Voters()[0]
		third := d.Add(1)[0]
		d.Configure = func(o *quorumlock.Options) { delayLeaving(o, leader.Address) }
		successor := d.Add(1)[0]
		time.Sleep(70 * time.Second) // both are proven, but rank below the older leader
		d.AwaitHealthy(time.Second)
		require.Equal(t, leader, d.Voters()[0])
		requireHeld := holdInEverySlot(t, successor)

		d.Terminate(leader, third)
		time.Sleep(quorumlock.DefaultSessionTTL)
		requireHeld()
	})
}
