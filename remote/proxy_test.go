package remote

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"connectrpc.com/grpcreflect"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/remote/quorumlockv1"
	"github.com/quorumlock/quorumlock/remote/quorumlockv1/quorumlockv1connect"
)

// The proxy lends its certificate for the service, and not for what else the server of a replica has.
func TestProxyPassesOnOnlyTheService(t *testing.T) {
	replica := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { w.Header().Set("Reached", r.URL.Path) }))
	replica.Config.Protocols = Protocols()
	replica.Start()
	defer replica.Close()
	proxy, err := NewProxy([]string{replica.URL + "/locks"}, nil)
	require.NoError(t, err)
	reached := func(path string) string {
		w := httptest.NewRecorder()
		proxy.ServeHTTP(w, httptest.NewRequest(http.MethodPost, path, nil))
		return w.Header().Get("Reached")
	}
	for _, path := range []string{"/quorumlock.v1.LockService/Acquire", "/grpc.health.v1.Health/Check"} {
		require.Equal(t, "/locks"+path, reached(path))
	}
	for _, path := range []string{"/../admin", "/admin", "/quorumlock.v1.LockService/%2e%2e/%2e%2e/admin", "/quorumlock.v1.LockService/.."} {
		require.Empty(t, reached(path), path)
	}
}

// proxyTo returns a proxy to a handler, which gets no probes. credentials go into its URL.
func proxyTo(t *testing.T, credentials string, h http.HandlerFunc) http.Handler {
	replica := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if r.Body = io.NopCloser(bytes.NewReader(body)); string(body) != probeBody {
			h(w, r)
		}
	}))
	replica.Config.Protocols = Protocols()
	replica.Start()
	t.Cleanup(replica.Close)
	proxy, err := NewProxy([]string{credentials + replica.Listener.Addr().String()}, nil)
	require.NoError(t, err)
	return proxy
}

func answerOf(h http.Handler, r *http.Request) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w
}

func TestProxyPassesOnAGet(t *testing.T) {
	proxy := proxyTo(t, "", func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, r.Method+" "+r.URL.Query().Get("name"))
	})
	r := httptest.NewRequest(http.MethodGet, quorumlockv1connect.LockServiceDescribeProcedure+"?name=invoice/INV%2055102", nil)
	r.Header.Set("Connection", "Upgrade") // as curl --http2 does
	r.Header.Set("Upgrade", "h2c")
	require.Equal(t, "GET invoice/INV 55102", answerOf(proxy, r).Body.String())
}

func TestProxyRefusesAnOversizeBody(t *testing.T) {
	proxy := proxyTo(t, "", func(w http.ResponseWriter, r *http.Request) { _, _ = io.Copy(w, r.Body) })
	post := func(size int) *httptest.ResponseRecorder {
		return answerOf(proxy, httptest.NewRequest(http.MethodPost, quorumlockv1connect.LockServiceListProcedure, bytes.NewReader(make([]byte, size))))
	}
	require.Equal(t, envelopeHeaderLen+maxRequestBytes, post(envelopeHeaderLen+maxRequestBytes).Body.Len())
	refused := post(envelopeHeaderLen + maxRequestBytes + 1)
	require.Equal(t, http.StatusTooManyRequests, refused.Code)
	require.Contains(t, refused.Body.String(), "larger than 4194304 bytes")
}

// http.StripPrefix may leave a path without its first slash.
func TestProxyKnowsAProcedureWithoutItsSlash(t *testing.T) {
	for _, path := range []string{quorumlockv1connect.LockServiceReleaseProcedure, quorumlockv1connect.LockServiceWatchProcedure} {
		require.Equal(t, policyOf(path), policyOf(path[1:]))
	}
}

func TestProxySendsCredentials(t *testing.T) {
	echo := func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(http.StatusUnauthorized)
		_, _ = io.WriteString(w, r.Header.Get("Authorization"))
	}
	for credentials, want := range map[string]string{"": "Bearer of the caller", "user:pass@": "Basic dXNlcjpwYXNz"} {
		r := httptest.NewRequest(http.MethodPost, quorumlockv1connect.LockServiceListProcedure, strings.NewReader("{}"))
		r.Header.Set("Authorization", "Bearer of the caller")
		answer := answerOf(proxyTo(t, credentials, echo), r)
		require.Equal(t, http.StatusUnauthorized, answer.Code)
		require.Equal(t, want, answer.Body.String())
	}

	proxy := proxyTo(t, "hidden:hidden@", func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
	failed := answerOf(proxy, httptest.NewRequest(http.MethodPost, quorumlockv1connect.LockServiceReleaseProcedure, nil))
	require.Equal(t, http.StatusServiceUnavailable, failed.Code)
	require.NotContains(t, failed.Body.String(), "hidden")
}

func TestProxyPassesReflection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newProxyRig(t, nil)
		g.ports[1].freeze()
		stream := grpcreflect.NewClient(&http.Client{Transport: g.front}, "http://door.test", connect.WithGRPC()).NewStream(g.within(time.Minute))
		for range 2 { // each answer comes while the request is still open
			services, err := stream.ListServices()
			require.NoError(t, err)
			require.Len(t, services, 2)
			time.Sleep(5 * time.Second)
		}
		g.ports[g.reached("ServerReflectionInfo")[0]].freeze()
		begun := time.Now()
		_, err := stream.ListServices()
		require.Error(t, err)
		require.LessOrEqual(t, time.Since(begun), connTimeout)
		_, _ = stream.Close()
	})
}

// A later attempt gets what is left of the caller's time.
func TestProxyPassesOnTheDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newProxyRig(t, nil)
		for _, options := range wireProtocols {
			left := make(chan time.Duration, 5)
			g.before(func(_ uint64, r *http.Request) {
				timeout, _ := parseTimeout(r.Header)
				if left <- timeout; len(left) == 1 {
					<-r.Context().Done()
				}
			})
			_, err := g.client(options...).KeepAlive(g.within(2*time.Second), &quorumlockv1.KeepAliveRequest{SessionId: "any"})
			require.Equal(t, connect.CodeNotFound, connect.CodeOf(err))
			require.Equal(t, []time.Duration{2 * time.Second, 2*time.Second - hedgeDelay}, []time.Duration{<-left, <-left})
		}
	})
}
