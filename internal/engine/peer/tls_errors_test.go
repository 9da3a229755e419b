package peer

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// A bootstrap waits for a process that refuses, and a dialer with AllowPlaintext falls back only after a hang-up. So neither
// may be confused with a process that says nothing.
func TestTimeoutOfATLSHandshakeIsSilence(t *testing.T) {
	read := func(err error) error { return &net.OpError{Op: "read", Err: err} }
	auth := Auth{AllowPlaintext: true}
	for _, cause := range []error{context.DeadlineExceeded, read(os.ErrDeadlineExceeded), read(syscall.ETIMEDOUT)} {
		err := classifyTLSError(cause)
		require.ErrorContains(t, err, "does not respond")
		require.NotContains(t, err.Error(), "TLS")
		require.True(t, isUnreachable(err))
		require.False(t, IsRejected(err))
		require.False(t, auth.triesPlaintextAfter(err))
	}
	for _, cause := range []error{io.EOF, read(syscall.ECONNRESET)} {
		err := classifyTLSError(cause)
		require.False(t, isUnreachable(err))
		require.True(t, auth.triesPlaintextAfter(err))
	}
	for _, cause := range []error{errors.New("wrong key"), &net.OpError{Op: "remote error", Err: errors.New("bad certificate")}} {
		err := classifyTLSError(cause)
		require.False(t, isUnreachable(err))
		require.True(t, IsRejected(err))
		require.False(t, auth.triesPlaintextAfter(err))
	}
}
