package peer

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"sync"
)

// handshakeWithSelf performs both sides of a TLS handshake in memory. A build may have a cryptographic policy that
// forbids the credentials, such as that of crypto/tls/fipsonly, and only a handshake applies it.
func (a Auth) handshakeWithSelf() error {
	var wg sync.WaitGroup
	dialer, dialerRelay := net.Pipe()
	acceptor, acceptorRelay := net.Pipe()
	// A pipe has no buffer, so an alert would block while the other end writes too. Each relay buffers one write.
	relay := func(to, from net.Conn) {
		_, _ = io.Copy(to, from) // the handshakes report any failure
		_ = to.Close()
	}
	wg.Go(func() { relay(acceptorRelay, dialerRelay) })
	wg.Go(func() { relay(dialerRelay, acceptorRelay) })

	var acceptErr error
	wg.Go(func() {
		_, acceptErr = a.acceptTLS(context.Background(), acceptor)
		_ = acceptor.Close()
	})
	_, dialErr := a.dialTLS(context.Background(), dialer, nil /* verifyLeaf */)
	_ = dialer.Close()
	wg.Wait()

	if errors.Is(acceptErr, errRemoteAlert) { // the end that has sent the alert knows the cause
		return cmp.Or(dialErr, acceptErr)
	}
	return cmp.Or(acceptErr, dialErr)
}
