package rawconn

import (
	"bytes"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"
)

// connect returns both ends of a connection over loopback. Only the first is wrapped.
func connect(t *testing.T) (wrapped net.Conn, plain *net.TCPConn) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer listener.Close()
	dialed, err := net.Dial("tcp", listener.Addr().String())
	require.NoError(t, err)
	t.Cleanup(func() { _ = dialed.Close() })
	accepted, err := listener.Accept()
	require.NoError(t, err)
	t.Cleanup(func() { _ = accepted.Close() })
	return Wrap(dialed), accepted.(*net.TCPConn)
}

func TestMoreThanTheSocketBuffersArrivesWhole(t *testing.T) {
	wrapped, plain := connect(t)
	sent := make([]byte, 24<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(sent)
	var others errgroup.Group
	others.Go(func() error {
		if _, err := io.Copy(plain, plain); err != nil {
			return err
		}
		return plain.CloseWrite()
	})
	others.Go(func() error {
		if _, err := wrapped.Write(sent); err != nil {
			return err
		}
		return wrapped.(interface{ CloseWrite() error }).CloseWrite()
	})
	echoed, err := io.ReadAll(wrapped)
	require.NoError(t, err)
	require.NoError(t, others.Wait())
	require.True(t, bytes.Equal(sent, echoed))
}

func TestErrorsAreThoseOfAPlainConnection(t *testing.T) {
	for name, test := range map[string]struct {
		cause func(wrapped net.Conn, plain *net.TCPConn) error
		want  error
	}{
		"deadline": {func(wrapped net.Conn, _ *net.TCPConn) error { return wrapped.SetDeadline(time.Unix(1, 0)) }, os.ErrDeadlineExceeded},
		"closed":   {func(wrapped net.Conn, _ *net.TCPConn) error { return wrapped.Close() }, net.ErrClosed},
		"reset": {func(_ net.Conn, plain *net.TCPConn) error {
			_ = plain.SetLinger(0)
			return plain.Close()
		}, syscall.ECONNRESET},
	} {
		t.Run(name, func(t *testing.T) {
			wrapped, plain := connect(t)
			var reader errgroup.Group
			reader.Go(func() error {
				_, err := wrapped.Read(make([]byte, 1))
				return err
			})
			require.NoError(t, test.cause(wrapped, plain))
			err := reader.Wait()
			require.ErrorIs(t, err, test.want)
			require.Regexp(t, "^read tcp ", err.Error())

			_, err = wrapped.Write([]byte("x"))
			require.Error(t, err)
			require.Regexp(t, "^write tcp ", err.Error())
		})
	}
}

func TestAWrapperIsNotBypassed(t *testing.T) {
	_, plain := connect(t)
	wrapper := struct{ *net.TCPConn }{plain}
	require.Equal(t, net.Conn(wrapper), Wrap(wrapper))
}
