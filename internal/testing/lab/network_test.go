package lab

import (
	"io"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func connected(t *testing.T) (here, there net.Conn) {
	t.Helper()
	n := NewNetwork(1)
	l, err := n.Listen("a:1")
	require.NoError(t, err)
	accepted := make(chan net.Conn, 1)
	go func() {
		c, _ := l.Accept()
		accepted <- c
	}()
	here, err = n.Dial(t.Context(), "a:1")
	require.NoError(t, err)
	there = <-accepted
	t.Cleanup(func() { _, _, _ = here.Close(), there.Close(), l.Close() })
	return here, there
}

// Both ends write before either reads, as on a real network. What was written before Close arrives.
func TestConnectionsHaveBuffers(t *testing.T) {
	here, there := connected(t)
	for range 10 {
		for _, c := range []net.Conn{here, there} {
			_, err := c.Write([]byte("x"))
			require.NoError(t, err)
		}
	}
	require.NoError(t, here.Close())
	got, err := io.ReadAll(there)
	require.NoError(t, err)
	require.Equal(t, "xxxxxxxxxx", string(got))
	_, err = here.Read(make([]byte, 1))
	require.ErrorIs(t, err, net.ErrClosed)
	_, err = here.Write([]byte("x"))
	require.ErrorIs(t, err, net.ErrClosed)
}

// The buffer is not endless, and a full one minds the deadline.
func TestFullBuffer(t *testing.T) {
	here, _ := connected(t)
	require.NoError(t, here.SetWriteDeadline(time.Now().Add(50*time.Millisecond)))
	var err error
	for err == nil {
		_, err = here.Write([]byte("x"))
	}
	require.ErrorIs(t, err, os.ErrDeadlineExceeded)
}

// Nobody will read these writes. A goroutine that still waited to deliver them would panic the bubble with "deadlock".
func TestClosingBothEndsDiscardsUnreadWrites(t *testing.T) {
	for name, order := range map[string][]int{"dialer first": {0, 1}, "listener first": {1, 0}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				here, there := connected(t)
				ends := []net.Conn{here, there}
				for _, end := range ends {
					_, err := end.Write([]byte("x"))
					require.NoError(t, err)
				}
				for _, i := range order {
					require.NoError(t, ends[i].Close())
					synctest.Wait()
				}
			})
		})
	}
}
