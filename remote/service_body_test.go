package remote

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/remote/quorumlockv1/quorumlockv1connect"
)

const (
	listPath       = quorumlockv1connect.LockServiceListProcedure
	reflectionPath = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo"
)

// An endpoint is a replica or a proxy.
type endpoint struct {
	name    string
	handler http.Handler
	dial    func(ctx context.Context, network, address string) (net.Conn, error)
}

func (g *proxyRig) endpoints() []endpoint {
	return []endpoint{{"replica", g.servers[1].Handler, g.ports[1].dial}, {"proxy", g.proxy, g.front.DialContext}}
}

// open posts a body that begins with text and stays open, over HTTP/2 or else HTTP/1. answered gets the status and the rest
// of the response once that has ended.
func (e endpoint) open(t *testing.T, http2 bool, path, contentType, text string) (more io.WriteCloser, answered <-chan string) {
	transport := new(http.Transport)
	if http2 {
		transport = newHTTP2Transport(nil)
	}
	transport.DialContext = e.dial
	body, sender := io.Pipe()
	t.Cleanup(func() { _ = sender.Close() })
	r, err := http.NewRequestWithContext(t.Context(), "POST", "http://locks.test"+path, body)
	require.NoError(t, err)
	r.Header.Set("Content-Type", contentType)
	r.Header.Set("Accept-Encoding", "identity")
	answer := make(chan string, 1)
	go func() {
		a, err := transport.RoundTrip(r)
		if err != nil {
			answer <- err.Error()
			return
		}
		defer a.Body.Close()
		rest, err := io.ReadAll(a.Body)
		answer <- fmt.Sprint(a.StatusCode, " ", string(rest), a.Header, a.Trailer, err)
	}()
	_, err = io.WriteString(sender, text)
	require.NoError(t, err)
	return sender, answer
}

func elapse(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

func TestStalledBodyEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		answers, wanted := map[string]<-chan string{}, map[string]string{}
		for _, e := range newProxyRig(t, nil).endpoints() {
			for _, c := range []struct {
				http2                         bool
				path, contentType, text, want string
			}{
				{false, listPath, "application/json", "{", "504 .*stalled after 1 bytes"},
				{true, listPath, "application/json", "{", "504 .*stalled after 1 bytes"},
				{true, listPath, "application/grpc", enveloped(0, ""), "stalled after 5 bytes"},
				{true, quorumlockv1connect.LockServiceWatchProcedure, "application/connect+json", enveloped(0, "{}")[:6], "stalled after 6 bytes"},
				{false, "/grpc.health.v1.Health/Check", "application/json", "{", "504 .*stalled"},
				{true, reflectionPath, "application/grpc", enveloped(0, "message")[:8], "^(200|stream error)"}, // the proxy may have sent its header
				{false, listPath, "text/plain", "{", "^(415|504) "},
				{false, "/nothing", "application/json", "{", "^404 "},
			} {
				name := fmt.Sprint(e.name, c)
				_, answers[name] = e.open(t, c.http2, c.path, c.contentType, c.text)
				wanted[name] = c.want
			}
		}
		elapse(defaultTimeout + retryWindow + time.Second)
		for name, answered := range answers {
			if assert.Len(t, answered, 1, "no answer to %q", name) {
				assert.Regexp(t, wanted[name], <-answered, "%q", name)
			}
		}
	})
}

func TestServersReadTimeoutBoundsABody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		proxy, err := NewProxy([]string{"127.0.0.1:7100"}, nil) // it is never dialled
		require.NoError(t, err)
		port, server := newMemoryPort(), &http.Server{Handler: proxy, ReadTimeout: time.Minute}
		go func() { _ = server.Serve(port) }()
		defer server.Close()
		conn, err := port.dial(t.Context(), "", "")
		require.NoError(t, err)
		defer conn.Close()
		began := time.Now()
		fmt.Fprintf(conn, "POST %s HTTP/1.1\r\nHost: locks.test\r\nContent-Type: application/json\r\nContent-Length: 9\r\n\r\n{", listPath)
		a, err := http.ReadResponse(bufio.NewReader(conn), nil)
		require.NoError(t, err)
		require.Equal(t, http.StatusGatewayTimeout, a.StatusCode)
		require.True(t, a.Close)
		require.Equal(t, time.Minute, time.Since(began))
		<-time.After(time.Second) // net/http lingers on a connection with an unread body, and must end within the bubble
	})
}

func TestOnlyAStalledBodyTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newProxyRig(t, nil)
		const rounds, pause = 3, defaultTimeout * 2 / 3
		hold, err := g.Node(2).Acquire(t.Context(), "held")
		require.NoError(t, err)
		var callers sync.WaitGroup
		for _, e := range g.endpoints() {
			for _, http2 := range []bool{false, true} {
				for size, want := range map[int]string{minProgress: "^200 ", 1: "^504 "} {
					body, answered := e.open(t, http2, listPath, "application/json", "{}")
					callers.Go(func() {
						for range rounds {
							<-time.After(pause)
							_, _ = io.WriteString(body, strings.Repeat(" ", size))
						}
						_ = body.Close()
						assert.Regexp(t, want, <-answered, "%d bytes at a time to the %s", size, e.name)
					})
				}
				wait := fmt.Sprintf(`{"session_id":%q,"name":"held","number":1,"wait_ms":%d}`, g.open("", time.Hour), toMillis(rounds*pause))
				body, answered := e.open(t, http2, quorumlockv1connect.LockServiceAcquireProcedure, "application/json", wait)
				_ = body.Close()
				callers.Go(func() { assert.Regexp(t, `^200 .*"granted":\s?false`, <-answered, "a wait at the %s", e.name) })
			}
			question := enveloped(0, `{"list_services":""}`)
			stream, answered := e.open(t, true, reflectionPath, "application/connect+json", question)
			callers.Go(func() {
				<-time.After(rounds * pause)
				_, _ = io.WriteString(stream, question)
				_ = stream.Close()
				assert.Equal(t, 2, strings.Count(<-answered, quorumlockv1connect.LockServiceName), "an idle stream at the %s", e.name)
			})
		}
		callers.Wait()
		require.NoError(t, hold.Release(t.Context()))
	})
}

func (e endpoint) post(path string, body io.Reader, header ...string) *httptest.ResponseRecorder {
	r := httptest.NewRequest("POST", path, body)
	r.Header.Set("Content-Type", "application/json")
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	return answerOf(e.handler, r)
}

func TestLargeRequestsStarveNoSmallOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newProxyRig(t, nil)
		large := "{}" + strings.Repeat(" ", maxRequestBytes/4)
		for _, e := range g.endpoints() {
			var stalled sync.WaitGroup
			rest, hangUp := io.Pipe()
			refused := make(chan string, 2*maxReserved/len(large))
			for range cap(refused) {
				stalled.Go(func() {
					refused <- e.post(listPath, io.MultiReader(strings.NewReader(large), rest)).Body.String()
				})
				synctest.Wait()
			}
			require.LessOrEqual(t, (cap(refused)-len(refused))*(len(large)-smallRequest), maxReserved, e.name)
			require.Regexp(t, "resource_exhausted.*too many large requests.*REASON_BUSY", <-refused, e.name)
			if e.name == "replica" { // the proxy does not decompress
				require.Contains(t, e.post(listPath, strings.NewReader(gzipped(t, large)), "Content-Encoding", "gzip").Body.String(), "too many large requests")
			}

			name, value := strings.Repeat(`\u0001`, quorumlock.MaxNameLen), strings.Repeat(`\u0001`, quorumlock.MaxValueLen)
			claim := fmt.Sprintf(`{"session_id":%q,"name":"%s","number":1,"value":"%s"}`, g.open("", time.Minute), name, value)
			for _, method := range []string{"Acquire", "KeepAlive", "Release"} {
				a := e.post(quorumlockv1connectPath+"/"+method, strings.NewReader(gzipped(t, claim)), "Content-Encoding", "gzip")
				require.Equal(t, http.StatusOK, a.Code, "%s at the %s", method, e.name)
			}
			require.Equal(t, http.StatusOK, e.post(quorumlockv1connect.LockServiceKeepAliveProcedure, strings.NewReader(claim)).Code, e.name)

			_ = hangUp.CloseWithError(io.ErrUnexpectedEOF)
			stalled.Wait()
			require.Equal(t, http.StatusOK, e.post(listPath, strings.NewReader(large)).Code, e.name)
			require.Equal(t, http.StatusOK, e.post(listPath, strings.NewReader(gzipped(t, large)), "Content-Encoding", "gzip").Code, e.name)
		}
		require.Zero(t, g.proxy.requestMemory.reserved.Load())
	})
}
