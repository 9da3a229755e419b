package remote

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"connectrpc.com/grpchealth"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testca"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/remote/quorumlockv1"
	"github.com/quorumlock/quorumlock/remote/quorumlockv1/quorumlockv1connect"
)

// seenFromAfar makes the callers of h seem to be on another machine.
func seenFromAfar(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.RemoteAddr = "192.0.2.7:40000"
		h.ServeHTTP(w, r)
	})
}

// serveTo serves h on loopback. It uses TLS if conf is not nil.
func serveTo(t *testing.T, h http.Handler, conf *tls.Config) string {
	server := httptest.NewUnstartedServer(h)
	server.Config.Protocols, server.TLS, server.EnableHTTP2 = Protocols(), conf, true
	if conf == nil {
		server.Start()
	} else {
		conf.NextProtos = []string{"h2", "http/1.1"}
		server.StartTLS()
	}
	t.Cleanup(server.Close)
	return server.URL
}

func lockServiceAt(t *testing.T, url string, conf *tls.Config, options ...connect.ClientOption) quorumlockv1connect.LockServiceClient {
	transport := newHTTP2Transport(conf)
	t.Cleanup(transport.CloseIdleConnections)
	return quorumlockv1connect.NewLockServiceClient(&http.Client{Transport: transport}, url, options...)
}

func describeAt(t *testing.T, url string, conf *tls.Config) error {
	_, err := lockServiceAt(t, url, conf).Describe(testenv.Within(t, testenv.Patience), &quorumlockv1.DescribeRequest{Name: "a"})
	return err
}

func connectTo(t *testing.T, o Options) error {
	o.SessionTTL = testcluster.SessionTTL
	client, err := Connect(testenv.Within(t, testenv.Patience), o)
	if err != nil {
		return err
	}
	return client.Close()
}

func requireUnknownCaller(t *testing.T, err error) {
	t.Helper()
	require.Equal(t, connect.CodePermissionDenied, connect.CodeOf(err), "%v", err)
	require.ErrorContains(t, err, "must set remote.HandlerOptions.Authorize")
}

func TestUnknownCallerIsRefusedWithTheRemedy(t *testing.T) {
	t.Parallel()
	node := testcluster.Single(t, quorumlock.Options{})
	handler := seenFromAfar(NewHandler(node, HandlerOptions{}))
	url := serveTo(t, handler, nil)

	// A token proves nothing, since nobody checks it. The client shows no response to a request with a token.
	for _, token := range []func(context.Context) (string, error){nil, func(context.Context) (string, error) { return "any", nil }} {
		err := connectTo(t, Options{Replicas: []string{url}, Token: token})
		require.ErrorIs(t, err, quorumlock.ErrDenied)
		require.ErrorContains(t, err, errUnknownCaller.Error())
	}

	for _, protocol := range []connect.ClientOption{connect.WithProtoJSON(), connect.WithGRPC(), connect.WithGRPCWeb()} {
		service := lockServiceAt(t, url, nil, protocol)
		_, err := service.KeepAlive(t.Context(), &quorumlockv1.KeepAliveRequest{SessionId: "any"}) // Authorize is not asked about this call
		requireUnknownCaller(t, err)
		stream, err := service.Watch(t.Context(), &quorumlockv1.WatchRequest{})
		require.NoError(t, err)
		require.False(t, stream.Receive())
		requireUnknownCaller(t, stream.Err())
		require.NoError(t, stream.Close())
	}

	// Load balancers and the kubelet have no credentials.
	w := httptest.NewRecorder()
	r := httptest.NewRequest(http.MethodPost, "/"+grpchealth.HealthV1ServiceName+"/Check", nil)
	r.Header.Set("Content-Type", "application/proto")
	handler.ServeHTTP(w, r)
	require.Equal(t, http.StatusOK, w.Code, w.Body.String())
}

func TestAuthorizeAloneDecides(t *testing.T) {
	t.Parallel()
	node := testcluster.Single(t, quorumlock.Options{})
	open := serveTo(t, seenFromAfar(NewHandler(node, HandlerOptions{Authorize: allowAll})), nil)
	require.NoError(t, connectTo(t, Options{Replicas: []string{open}}))
	require.NoError(t, describeAt(t, open, nil))

	refuse := func(context.Context, Access) error { return errors.New("not even on this machine") }
	require.ErrorContains(t, describeAt(t, serveTo(t, NewHandler(node, HandlerOptions{Authorize: refuse}), nil), nil), "not even")
}

func allowAll(context.Context, Access) error { return nil }

// mutualTLS returns the configurations of a server, of a client that it trusts, and of a client without a certificate.
func mutualTLS(t *testing.T) (server, trusted, anonymous *tls.Config) {
	ca := authority(t, "ca")
	own := []tls.Certificate{certificate(t, ca, testca.URI(testca.Hosts("127.0.0.1"), "quorumlock://quorumlock/client/gateway"))}
	return &tls.Config{Certificates: own, ClientCAs: pool(ca), ClientAuth: tls.VerifyClientCertIfGiven},
		&tls.Config{RootCAs: pool(ca), Certificates: own}, &tls.Config{RootCAs: pool(ca)}
}

func TestOnlyAVerifiedCertificateAdmits(t *testing.T) {
	t.Parallel()
	handler := seenFromAfar(NewHandler(testcluster.Single(t, quorumlock.Options{}), HandlerOptions{}))
	server, trusted, anonymous := mutualTLS(t)
	url := serveTo(t, handler, server.Clone())
	require.NoError(t, connectTo(t, Options{Replicas: []string{url}, TLS: trusted}))
	require.NoError(t, describeAt(t, url, trusted))
	requireUnknownCaller(t, describeAt(t, url, anonymous))

	server.ClientAuth = tls.RequireAnyClientCert
	requireUnknownCaller(t, describeAt(t, serveTo(t, handler, server), trusted))
}

func TestProxyAdmitsNoUnknownCaller(t *testing.T) {
	t.Parallel()
	node := testcluster.Single(t, quorumlock.Options{})
	server, trusted, anonymous := mutualTLS(t)
	proxyTo := func(url string, conf *tls.Config) http.Handler {
		proxy, err := NewProxy([]string{url}, conf)
		require.NoError(t, err)
		return proxy
	}

	onSameMachine := proxyTo(serveTo(t, NewHandler(node, HandlerOptions{}), nil), nil)
	withCertificate := proxyTo(serveTo(t, seenFromAfar(NewHandler(node, HandlerOptions{})), server.Clone()), trusted)
	for _, proxy := range []http.Handler{onSameMachine, withCertificate} {
		require.NoError(t, describeAt(t, serveTo(t, proxy, nil), nil))
		requireUnknownCaller(t, describeAt(t, serveTo(t, seenFromAfar(proxy), nil), nil))
	}

	url := serveTo(t, seenFromAfar(withCertificate), server.Clone())
	require.NoError(t, describeAt(t, url, trusted))
	requireUnknownCaller(t, describeAt(t, url, anonymous))

	toAuthorize := proxyTo(serveTo(t, NewHandler(node, HandlerOptions{Authorize: allowAll}), nil), nil)
	require.NoError(t, describeAt(t, serveTo(t, seenFromAfar(toAuthorize), nil), nil))
}

func TestProxyLendsItsNameToNoUnknownCaller(t *testing.T) {
	t.Parallel()
	server, trusted, _ := mutualTLS(t)
	showName := func(_ context.Context, a Access) error { return fmt.Errorf("client %q", a.Client) }
	replica := NewHandler(testcluster.Single(t, quorumlock.Options{}), HandlerOptions{Authorize: showName})
	proxy, err := NewProxy([]string{serveTo(t, seenFromAfar(replica), server)}, trusted)
	require.NoError(t, err)
	require.ErrorContains(t, describeAt(t, serveTo(t, proxy, nil), nil), `client "gateway"`)
	require.ErrorContains(t, describeAt(t, serveTo(t, seenFromAfar(proxy), nil), nil), `client ""`)
}

func TestProxyNamesItsReplicasToNoUnknownCaller(t *testing.T) {
	t.Parallel()
	closed := testenv.FreeAddresses(t, 1)[0]
	proxy, err := NewProxy([]string{closed}, nil)
	require.NoError(t, err)
	require.ErrorContains(t, describeAt(t, serveTo(t, proxy, nil), nil), closed)
	require.EqualError(t, describeAt(t, serveTo(t, seenFromAfar(proxy), nil), nil), "unavailable: no replica answered the proxy")
}

func TestRefusalsAreLoggedOnceAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log testenv.Lines
		c := testcluster.New(t, testcluster.Members(1), func(o *quorumlock.Options) { o.Logger = log.Logger() })
		handler := NewHandler(c.Up().Nodes[0].Node, HandlerOptions{})
		for range 90 {
			r := httptest.NewRequest(http.MethodGet, quorumlockv1connect.LockServiceListProcedure, nil)
			require.Equal(t, http.StatusForbidden, answerOf(handler, r).Code)
			time.Sleep(time.Second)
		}
		require.Equal(t, 2, strings.Count(log.String(), errUnknownCaller.Error()))
	})
}
