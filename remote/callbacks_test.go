package remote

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
)

// A closer closes a node from a callback, once it has been given one.
type closer struct {
	node   atomic.Pointer[quorumlock.Node]
	once   sync.Once
	closed chan error
}

func newCloser() *closer { return &closer{closed: make(chan error, 1)} }

func (c *closer) call() {
	if n := c.node.Load(); n != nil {
		err := n.Close()
		c.once.Do(func() { c.closed <- err })
	}
}

func (c *closer) requireClosed(t *testing.T) {
	t.Helper()
	select {
	case err := <-c.closed:
		require.NoError(t, err)
	case <-patiently(t).Done():
		t.Fatal("Close has not returned")
	}
}

// sessionCache calls a function whenever TLS uses it.
type sessionCache struct{ get, put func() }

func (c sessionCache) Get(string) (*tls.ClientSessionState, bool) { c.get(); return nil, false }
func (c sessionCache) Put(string, *tls.ClientSessionState)        { c.put() }

func TestCallbacksMayCloseTheirClient(t *testing.T) {
	t.Parallel()
	node := testcluster.Single(t, quorumlock.Options{})
	for name, install := range map[string]func(o *Options, call func()){
		"Token": func(o *Options, call func()) {
			o.Token = func(context.Context) (string, error) { call(); return "token", nil }
		},
		"VerifyConnection": func(o *Options, call func()) {
			o.TLS.VerifyConnection = func(tls.ConnectionState) error { call(); return nil }
		},
		"GetClientCertificate": func(o *Options, call func()) {
			o.TLS.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { call(); return new(tls.Certificate), nil }
		},
		"ClientSessionCache.Get": func(o *Options, call func()) { o.TLS.ClientSessionCache = sessionCache{call, func() {}} },
		"ClientSessionCache.Put": func(o *Options, call func()) { o.TLS.ClientSessionCache = sessionCache{func() {}, call} },
	} {
		t.Run(name, func(t *testing.T) {
			server, sockets := httptest.NewUnstartedServer(NewHandler(node, HandlerOptions{})), make(chan net.Conn, 1)
			server.TLS = &tls.Config{ClientAuth: tls.RequestClientCert}
			server.Config.ErrorLog = log.New(io.Discard, "", 0)
			server.Config.ConnState = func(c net.Conn, state http.ConnState) {
				if state == http.StateHijacked {
					select {
					case sockets <- c:
					default:
					}
				}
			}
			server.StartTLS()
			defer server.Close()
			o, c := Options{Replicas: []string{server.URL}, TLS: &tls.Config{RootCAs: x509.NewCertPool()}}, newCloser()
			o.TLS.RootCAs.AddCert(server.Certificate())
			install(&o, c.call)
			client, err := Connect(patiently(t), o)
			require.NoError(t, err)
			c.node.Store(client)
			_ = (<-sockets).Close() // so the client needs a new link
			c.requireClosed(t)
		})
	}
}

func TestAuthorizeMayCloseItsReplica(t *testing.T) {
	t.Parallel()
	for _, verb := range []Verb{VerbConnect, VerbAcquire} {
		t.Run(string(verb), func(t *testing.T) {
			node, c := testcluster.Single(t, quorumlock.Options{}), newCloser()
			c.node.Store(node)
			server := httptest.NewServer(NewHandler(node, HandlerOptions{Authorize: func(_ context.Context, a Access) error {
				if a.Verb == verb {
					c.call()
				}
				return nil
			}}))
			defer server.Close()
			var caller sync.WaitGroup
			defer caller.Wait()
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			caller.Go(func() {
				if client, err := Connect(ctx, Options{Replicas: []string{server.URL}}); err == nil {
					defer client.Close()
					_, _ = client.Acquire(ctx, "job") // the replica closes meanwhile
				}
			})
			c.requireClosed(t)
		})
	}
}
