package simnet

import (
	"context"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

const roundTrip, userTimeout, keepAlive = 100 * time.Millisecond, 3 * time.Second, 13 * time.Second

// A pair is two hosts, of which b listens.
type pair struct {
	*testing.T
	*Network
	a, b *Host
	l    net.Listener
}

func inBubble(t *testing.T, name string, test func(p pair)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			n := New(Config{UserTimeout: userTimeout, KeepAlive: keepAlive})
			p := pair{T: t, Network: n, a: n.NewHost("a"), b: n.NewHost("b")}
			p.b.SetRoundTrip(roundTrip)
			var err error
			p.l, err = p.b.Listen("b:1")
			require.NoError(t, err)
			test(p)
		})
	})
}

func (p pair) dial(ip netip.Addr) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(p.Context(), time.Second)
	defer cancel()
	return p.a.Dial(ctx, netip.AddrPortFrom(ip, 1).String())
}

func (p pair) connect() (near, far net.Conn) {
	near, err := p.dial(p.b.IP())
	require.NoError(p, err)
	far, err = p.l.Accept()
	require.NoError(p, err)
	return near, far
}

func (p pair) write(c net.Conn, n int) {
	_, err := c.Write(make([]byte, n))
	require.NoError(p, err)
}

// read expects that reading a byte takes so long and ends with want. It gives up after a minute.
func (p pair) read(c net.Conn, takes time.Duration, want error) {
	p.Helper()
	start := time.Now()
	require.NoError(p, c.SetReadDeadline(start.Add(time.Minute)))
	_, err := c.Read(make([]byte, 1))
	require.ErrorIs(p, err, want)
	require.Equal(p, takes, time.Since(start))
}

func TestConnections(t *testing.T) {
	inBubble(t, "close", func(p pair) {
		near, far := p.connect()
		p.write(near, 1)
		require.NoError(p, near.(interface{ CloseWrite() error }).CloseWrite())
		p.read(far, roundTrip/2, nil)
		p.read(far, 0, io.EOF)
		p.write(far, 1)
		require.NoError(p, far.Close())
		p.read(near, roundTrip/2, nil)
		p.read(near, 0, io.EOF)
	})
	inBubble(t, "buffers are bounded", func(p pair) {
		near, _ := p.connect()
		require.NoError(p, near.SetWriteDeadline(time.Now().Add(time.Minute)))
		n, err := near.Write(make([]byte, 1<<20))
		require.ErrorIs(p, err, os.ErrDeadlineExceeded)
		require.Equal(p, 2*socketBuffer, n)
	})
	inBubble(t, "dead addresses", func(p pair) {
		_, err := p.dial(p.Refusing())
		require.ErrorIs(p, err, syscall.ECONNREFUSED)
		_, err = p.dial(p.BlackHole())
		require.ErrorIs(p, err, context.DeadlineExceeded)
	})
	inBubble(t, "bandwidth is shared", func(p pair) {
		p.b.SetBandwidth(1 << 20)
		var all sync.WaitGroup
		start := time.Now()
		for range 4 {
			near, far := p.connect()
			all.Go(func() { _, _ = near.Write(make([]byte, 5<<20)); _ = near.Close() })
			all.Go(func() {
				n, _ := io.Copy(io.Discard, far)
				if took := time.Since(start); n != 5<<20 || took < 19*time.Second || took > 21*time.Second {
					p.Errorf("%d bytes in %v", n, took)
				}
			})
		}
		all.Wait()
	})
}

func TestFaults(t *testing.T) {
	inBubble(t, "crash", func(p pair) {
		idle, _ := p.connect()
		busy, far := p.connect()
		p.b.Crash()
		require.NoError(p, far.Close())
		p.write(busy, 1)
		p.read(busy, userTimeout, syscall.ETIMEDOUT)
		p.read(idle, keepAlive-userTimeout, syscall.ETIMEDOUT)
	})
	inBubble(t, "kill", func(p pair) {
		near, _ := p.connect()
		p.b.Kill()
		p.read(near, 0, syscall.ECONNRESET)
	})
	inBubble(t, "reboot", func(p pair) {
		near, _ := p.connect()
		p.b.Crash()
		p.b.Boot()
		p.write(near, 1)
		p.read(near, roundTrip, syscall.ECONNRESET)
	})
	inBubble(t, "one-way cut", func(p pair) {
		near, far := p.connect()
		time.AfterFunc(time.Second, p.Cut(p.a, p.b))
		p.write(near, 1)
		p.write(far, 1)
		p.read(near, roundTrip/2, nil)
		p.read(far, time.Second, nil)
	})
	inBubble(t, "freeze", func(p pair) {
		p.b.Freeze(true)
		near, far := p.connect()
		p.write(near, 1)
		p.read(far, time.Minute, os.ErrDeadlineExceeded)
		p.b.Freeze(false)
		p.read(far, roundTrip/2, nil)
	})
	inBubble(t, "an address passes on", func(p pair) {
		near, _ := p.connect()
		p.NewHost("").Take(p.b.IP())
		p.write(near, 1)
		p.read(near, roundTrip, syscall.ECONNRESET)
		_, err := p.dial(p.b.IP())
		require.ErrorIs(p, err, syscall.ECONNREFUSED)
	})
}

func TestProxy(t *testing.T) {
	inBubble(t, "accepts and buffers for a host that is down", func(p pair) {
		p.b.SetProxy(&Proxy{Buffer: 4 << 20})
		p.b.Crash()
		near, err := p.dial(p.b.IP())
		require.NoError(p, err)
		p.write(near, 4<<20)
		p.read(near, time.Minute, os.ErrDeadlineExceeded)
	})
	inBubble(t, "swallows", func(p pair) {
		p.b.SetProxy(&Proxy{})
		near, far := p.connect()
		require.Equal(p, 1, p.b.Swallow(nil))
		p.write(near, 4<<20)
		require.NoError(p, near.Close())
		p.read(far, time.Minute, os.ErrDeadlineExceeded)
	})
	inBubble(t, "drops idle connections", func(p pair) {
		p.b.SetProxy(&Proxy{IdleTimeout: 30 * time.Second})
		near, far := p.connect()
		p.write(near, 1)
		p.read(far, roundTrip/2, nil)
		p.read(far, time.Minute, os.ErrDeadlineExceeded)
		p.write(near, 1)
		p.read(far, time.Minute, os.ErrDeadlineExceeded)
	})
}

func TestResolver(t *testing.T) {
	inBubble(t, "slow, stale and failing", func(p pair) {
		old, start := p.b.IP(), time.Now()
		p.a.SetResolver(Resolver{Delay: time.Second, Stale: true})
		p.SetName("b", p.b.Renumber())
		ips, err := p.a.Lookup(p.Context(), "b")
		require.NoError(p, err)
		require.Equal(p, []netip.Addr{old}, ips)
		require.Equal(p, time.Second, time.Since(start))

		var failure *net.DNSError
		_, err = p.a.Lookup(p.Context(), "c")
		require.ErrorAs(p, err, &failure)
		require.True(p, failure.IsNotFound)
		p.a.SetResolver(Resolver{Failing: true})
		_, err = p.a.Lookup(p.Context(), "b")
		require.ErrorAs(p, err, &failure)
		require.True(p, failure.IsTemporary)
	})
}
