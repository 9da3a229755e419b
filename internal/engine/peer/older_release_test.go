package peer

import (
	"net"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
)

// currentFlags ends a hello without TLS. Release d59d7776 takes a replica that omits them for one without keepalives.
var currentFlags = []byte{5, 0, 0, 6, 0, 0}

// olderHello returns a hello of n for replica 1, as release 0652077 would send it.
func olderHello(t *testing.T, n *node) []byte {
	b, err := n.encodeHello(t.Context(), 1, "" /* dialed */)
	require.NoError(t, err)
	end := len(b) - len(currentFlags)
	require.Equal(t, currentFlags, b[end:])
	return b[:end]
}

func TestOlderReplicaIsRefused(t *testing.T) {
	const want = "replica 1 refuses: replica 2 " + errs.OlderRelease + ": " + errs.UpgradeStep
	requireRejection := func(t *testing.T, conn net.Conn) {
		kind, payload, err := readFrame(conn, maxHandshakeFrame, new([]byte))
		require.NoError(t, err)
		require.Equal(t, kindReject, kind)
		rejection, err := decodeRejection(payload)
		require.NoError(t, err)
		require.EqualError(t, rejection, want)
		require.False(t, rejection.Code.mayBeFatal(), "the older replica may belong to the quorum that still serves")
	}

	t.Run("if it dials", func(t *testing.T) {
		current := member(t, 1, 1, 2, 3)
		conn, err := net.Dial("tcp", current.addr)
		require.NoError(t, err)
		defer func() { _ = conn.Close() }()
		require.NoError(t, writeFrame(conn, kindHello, olderHello(t, member(t, 2, 1, 2, 3)), new([]byte)))
		requireRejection(t, conn)
		require.Empty(t, current.book.SeenDisks())
	})

	t.Run("if it is dialed", func(t *testing.T) {
		current := member(t, 1, 1, 2, 3)
		l, err := net.Listen("tcp", "127.0.0.1:0")
		require.NoError(t, err)
		defer func() { _ = l.Close() }()
		var dialing sync.WaitGroup
		defer dialing.Wait()
		dialing.Go(func() { _, _ = current.Dial(t.Context(), 2, l.Addr().String()) }) // Unreachable has the error
		conn, err := l.Accept()
		require.NoError(t, err)
		defer func() { _ = conn.Close() }()
		_, _, err = readFrame(conn, maxHandshakeFrame, new([]byte))
		require.NoError(t, err)
		require.NoError(t, writeFrame(conn, kindWelcome, olderHello(t, member(t, 2, 1, 2, 3)), new([]byte)))
		requireRejection(t, conn)
		dialing.Wait()
		require.ErrorContains(t, current.Unreachable()[2], want)
		require.Empty(t, current.book.SeenDisks())
	})
}
