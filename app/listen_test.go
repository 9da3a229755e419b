package app_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/app"
	"github.com/quorumlock/quorumlock/internal/testing/simnet"
	"github.com/quorumlock/quorumlock/internal/testing/testca"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// serving runs Serve until the test ends, and returns the address once it listens.
func serving(t *testing.T, server *http.Server) string {
	node := open(t, dev(t))
	server.Addr, server.Handler = testenv.FreeAddresses(t, 1)[0], app.Live(node)
	served := make(chan error, 1)
	go func() { served <- app.Serve(t.Context(), node, server) }()
	t.Cleanup(func() { require.NoError(t, <-served) })
	testenv.Eventually(t, "the server listens", func() bool {
		c, err := net.Dial("tcp", server.Addr)
		return err == nil && c.Close() == nil
	})
	return server.Addr
}

// statusOf returns the status of a GET, or 0 if there is no answer.
func statusOf(url string, conf *tls.Config) int {
	client := http.Client{Transport: &http.Transport{TLSClientConfig: conf, DisableKeepAlives: true}, Timeout: patience}
	r, err := client.Get(url)
	if err != nil {
		return 0
	}
	defer r.Body.Close()
	return r.StatusCode
}

func TestServeHonoursTLSConfig(t *testing.T) {
	ca, err := testca.New("authority")
	require.NoError(t, err)
	cert, key, err := ca.Sign(testca.Hosts("127.0.0.1"))
	require.NoError(t, err)
	pair, err := tls.X509KeyPair(cert, key)
	require.NoError(t, err)
	roots, own := x509.NewCertPool(), []tls.Certificate{pair}
	roots.AppendCertsFromPEM(ca.PEM)
	mutual := &tls.Config{Certificates: own, ClientCAs: roots, ClientAuth: tls.RequireAndVerifyClientCert}
	for name, conf := range map[string]*tls.Config{
		"Certificates": mutual.Clone(),
		"GetCertificate": {
			GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return &pair, nil },
			ClientCAs:      roots, ClientAuth: tls.RequireAndVerifyClientCert,
		},
		"GetConfigForClient": {GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return mutual, nil }},
	} {
		t.Run(name, func(t *testing.T) {
			address := serving(t, &http.Server{TLSConfig: conf})
			require.NotEqual(t, http.StatusOK, statusOf("http://"+address, nil), "plain text")
			require.Zero(t, statusOf("https://"+address, &tls.Config{RootCAs: roots}), "no client certificate")
			require.Equal(t, http.StatusOK, statusOf("https://"+address, &tls.Config{RootCAs: roots, Certificates: own}))
		})
	}
}

// forHTTP2 returns a server as http2.ConfigureServer leaves it. net/http has a copy of that function, which Serve calls
// before it uses the listener.
func forHTTP2(t *testing.T, conf *tls.Config) *http.Server {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	require.NoError(t, l.Close())
	s := &http.Server{TLSConfig: conf}
	require.ErrorIs(t, s.Serve(l), net.ErrClosed)
	require.NotNil(t, s.TLSNextProto["h2"])
	return s
}

func TestServeRefusesTLSWithoutCertificate(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	for _, server := range []*http.Server{
		{TLSConfig: &tls.Config{}},
		{TLSConfig: &tls.Config{ClientAuth: tls.RequireAndVerifyClientCert}},
		forHTTP2(t, &tls.Config{ClientAuth: tls.RequireAndVerifyClientCert, NextProtos: []string{"h2"}}),
	} {
		server.Addr = "127.0.0.1:0"
		require.ErrorContains(t, app.Serve(ctx, open(t, dev(t)), server), "TLSConfig has no certificate")
	}
}

// A server of unencrypted HTTP/2 has a TLSConfig that its program never asked for.
func TestServeKeepsUnencryptedHTTP2(t *testing.T) {
	log := captureLog(t)
	require.Equal(t, http.StatusOK, statusOf("http://"+serving(t, forHTTP2(t, nil)), nil))
	require.Contains(t, log.String(), "plain text")
}

// A probe answers, and then hangs up on a client that never sends the body that it announced.
func TestProbeDoesNotWaitForABody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		host := simnet.New(simnet.Config{}).NewHost("")
		l, err := host.Listen(":80")
		require.NoError(t, err)
		server := &httptest.Server{Listener: l, Config: &http.Server{Handler: app.Live(openInBubble(t, quorumlock.Dev()))}}
		server.Start()
		defer server.Close()
		conn, err := host.Dial(t.Context(), l.Addr().String())
		require.NoError(t, err)
		defer conn.Close()
		require.NoError(t, conn.SetDeadline(time.Now().Add(patience)))
		_, err = fmt.Fprint(conn, "GET / HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n")
		require.NoError(t, err)
		answer, err := http.ReadResponse(bufio.NewReader(conn), nil)
		require.NoError(t, err)
		defer answer.Body.Close()
		require.Equal(t, http.StatusOK, answer.StatusCode)
		require.True(t, answer.Close)
	})
}
