package remote

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testca"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// Clients are known by their certificates, and may do what the application allows each.
func TestClientCertificates(t *testing.T) {
	t.Parallel()
	servers, clients, strangers := authority(t, "servers"), authority(t, "clients"), authority(t, "strangers")
	node := testcluster.Single(t, quorumlock.Options{})
	address := testenv.FreeAddresses(t, 1)[0]
	handler := NewHandler(node, HandlerOptions{Authorize: func(_ context.Context, a Access) error {
		if a.Verb == VerbConnect && a.Client != "" || strings.HasPrefix(a.Name, a.Client+"/") {
			return nil
		}
		return errors.New("not yours")
	}})
	mux := http.NewServeMux()
	mux.Handle("/locks/", http.StripPrefix("/locks", handler))
	server := &http.Server{Handler: mux, Protocols: Protocols(), TLSConfig: &tls.Config{
		Certificates: []tls.Certificate{certificate(t, servers, testca.Hosts("127.0.0.1"))},
		ClientCAs:    pool(clients), ClientAuth: tls.VerifyClientCertIfGiven,
	}}
	l, err := net.Listen("tcp", address)
	require.NoError(t, err)
	go func() { _ = server.ServeTLS(l, "", "") }()
	t.Cleanup(func() { require.NoError(t, server.Close()) })

	soon, cancel := context.WithTimeout(t.Context(), testenv.Patience)
	defer cancel()
	connect := func(ctx context.Context, own ...tls.Certificate) (*quorumlock.Node, error) {
		c, err := Connect(ctx, Options{Replicas: []string{"https://" + address + "/locks"}, SessionTTL: testcluster.SessionTTL,
			TLS: &tls.Config{RootCAs: pool(servers), Certificates: own}})
		if err == nil {
			t.Cleanup(func() { require.NoError(t, c.Close()) })
		}
		return c, err
	}
	named := func(uris ...string) tls.Certificate {
		template := testca.Hosts()
		for _, uri := range uris {
			testca.URI(template, uri)
		}
		return certificate(t, clients, template)
	}
	payouts, err := connect(soon, named("quorumlock://other/client/billing", "quorumlock://quorumlock/client/payouts"))
	require.NoError(t, err)
	h, err := payouts.Acquire(t.Context(), "payouts/1")
	require.NoError(t, err)
	_, err = payouts.Acquire(t.Context(), "billing/1")
	require.ErrorIs(t, err, quorumlock.ErrDenied)
	require.ErrorContains(t, err, "not yours")
	require.NoError(t, h.Validate(t.Context()))

	for what, own := range map[string][]tls.Certificate{
		"no certificate":       nil,
		"a replica's":          {named("quorumlock://quorumlock/1")},
		"of another authority": {certificate(t, strangers, testca.URI(testca.Hosts(), "quorumlock://quorumlock/client/payouts"))},
	} {
		_, err := connect(soon, own...)
		require.ErrorIs(t, err, quorumlock.ErrDenied, what)
	}
	require.NoError(t, payouts.Close())
	_, err = connect(soon, named("quorumlock://quorumlock/client/payouts", "quorumlock://quorumlock/client/billing"))
	require.ErrorIs(t, err, quorumlock.ErrDenied)
	require.ErrorContains(t, err, "403")
}

func TestRefusedHandshakeIsNamedAlthoughAReplicaIsDown(t *testing.T) {
	t.Parallel()
	servers := authority(t, "servers")
	server := httptest.NewUnstartedServer(http.NotFoundHandler())
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.TLS = &tls.Config{
		Certificates: []tls.Certificate{certificate(t, servers, testca.Hosts("127.0.0.1"))},
		ClientCAs:    pool(authority(t, "clients")), ClientAuth: tls.RequireAndVerifyClientCert,
	}
	server.StartTLS()
	defer server.Close()

	// With TLS 1.3 the alert follows the handshake, and so may lose a race against the reset of the connection.
	o := Options{Replicas: []string{server.URL}, TLS: &tls.Config{RootCAs: pool(servers), MaxVersion: tls.VersionTLS12}}
	urls, err := parseReplicas(o.Replicas, o.TLS)
	require.NoError(t, err)
	d := newDialer(urls, o.TLS, nil /* token */)
	_, err = d.dial(patiently(t))
	require.ErrorContains(t, err, "client certificate")

	errDown := errors.New("the replica is down")
	d.dialTCP = func(context.Context, string, string) (net.Conn, error) { return nil, errDown }
	_, err = d.dial(patiently(t))
	require.ErrorContains(t, err, "client certificate")
	require.ErrorIs(t, err, errDown)
	require.NotErrorIs(t, err, quorumlock.ErrDenied, "the client must keep trying, since its certificate may be renewed")
}

// A countingListener counts who comes.
type countingListener struct {
	net.Listener
	come func() // is called at each connection; guarded by mu
	mu   sync.Mutex
}

func (d *countingListener) Accept() (net.Conn, error) {
	conn, err := d.Listener.Accept()
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.come != nil && err == nil {
		d.come()
	}
	return conn, err
}

// untilTheNextButOne returns a ctx that ends at the second connection from now: a client that comes again knows how
// its first attempt ended.
func (d *countingListener) untilTheNextButOne(ctx context.Context) context.Context {
	ctx, cancel := context.WithCancel(ctx)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.come = func() { d.come = cancel }
	return ctx
}

// A client that finds no replica says where it asked and what is wrong there.
func TestWrongURL(t *testing.T) {
	for rule, serve := range map[string]func(net.Listener) error{
		"the URL must be one at which a replica serves remote.NewHandler": func(l net.Listener) error { return http.Serve(l, http.NotFoundHandler()) },
		"quorumlock.Options.Address": func(l net.Listener) error { // a port that speaks no HTTP
			for {
				conn, err := l.Accept()
				if err != nil {
					return err
				}
				_, _ = conn.Read(make([]byte, 1))
				_ = conn.(*net.TCPConn).CloseWrite()
			}
		},
	} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		require.NoError(t, err)
		t.Cleanup(func() { _ = l.Close() })
		callers := &countingListener{Listener: l}
		ctx := callers.untilTheNextButOne(t.Context())
		go func() { _ = serve(callers) }()
		url := "http://" + l.Addr().String()
		_, err = Connect(ctx, Options{Replicas: []string{url}})
		require.ErrorIs(t, err, context.Canceled)
		require.ErrorContains(t, err, url)
		require.ErrorContains(t, err, rule)
	}
}

// A request that does not ask for a link gets an answer, and the connection stays the server's.
func TestLinkNeedsUpgrade(t *testing.T) {
	w := httptest.NewRecorder()
	NewHandler(nil, HandlerOptions{}).ServeHTTP(w, httptest.NewRequest(http.MethodGet, linkPath, nil))
	require.Equal(t, http.StatusUpgradeRequired, w.Code)
	require.Contains(t, w.Body.String(), linkProtocol)
}

func authority(t *testing.T, name string) *testca.Authority {
	a, err := testca.New(name)
	require.NoError(t, err)
	return a
}

func pool(a *testca.Authority) *x509.CertPool {
	p := x509.NewCertPool()
	p.AppendCertsFromPEM(a.PEM)
	return p
}

func certificate(t *testing.T, a *testca.Authority, template *x509.Certificate) tls.Certificate {
	cert, key, err := a.Sign(template)
	require.NoError(t, err)
	pair, err := tls.X509KeyPair(cert, key)
	require.NoError(t, err)
	return pair
}
