package remote

import (
	"crypto/tls"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testca"
)

func TestClosingALinkDoesNotWaitForAFrozenPeer(t *testing.T) {
	own := certificate(t, authority(t, "servers"), testca.Hosts("127.0.0.1"))
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe() // without a buffer, like a socket that is full
		defer far.Close()
		server := tls.Server(far, &tls.Config{Certificates: []tls.Certificate{own}, SessionTicketsDisabled: true})
		go func() { assert.NoError(t, server.Handshake()) }()
		client := tls.Client(near, &tls.Config{InsecureSkipVerify: true}) // the bubble's clock is before the certificate's time
		require.NoError(t, client.Handshake())
		synctest.Wait()
		began := time.Now()
		newStream(client, maxResponseBytes).Close()
		require.Zero(t, time.Since(began))
	})
}
