package remote

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/remote/quorumlockv1/quorumlockv1connect"
)

// NewProxy returns a handler that passes calls of quorumlock.v1.LockService on to replicas, whose URLs are as in
// Options. It keeps nothing, so any number of processes may serve it: a front door for callers that are to know one
// address only. A call that can be repeated goes to the next replica if one fails. Replicas see the certificate of the
// proxy, and not that of its caller.
//
// Invalid URLs are an error matching quorumlock.ErrOptions.
func NewProxy(replicas []string, conf *tls.Config) (http.Handler, error) {
	urls, err := parse(replicas)
	if err != nil {
		return nil, err
	}
	t := &failover{urls: urls, to: transportTo(conf)}
	t.next.Store(rand.Uint32())
	proxy := &httputil.ReverseProxy{Transport: t, Rewrite: func(r *httputil.ProxyRequest) { r.SetXForwarded() }}
	return guardWaits(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !procedure.MatchString(r.URL.Path) {
			http.NotFound(w, r)
			return
		}
		proxy.ServeHTTP(w, r)
	})), nil
}

// procedure matches the paths of what mount serves. The server of a replica may have more, such as a dashboard.
var procedure = regexp.MustCompile(`^/?(quorumlock\.v1\.LockService|grpc\.(health|reflection)\.[\w.]+)/\w+$`)

// transportTo returns what speaks HTTP/2 to replicas. A connection that is dead is soon not used any more.
func transportTo(conf *tls.Config) *http.Transport {
	transport := &http.Transport{
		TLSClientConfig: conf,
		Protocols:       new(http.Protocols),
		HTTP2:           &http.HTTP2Config{SendPingTimeout: 5 * time.Second, PingTimeout: 5 * time.Second},
	}
	transport.Protocols.SetHTTP2(true)
	transport.Protocols.SetUnencryptedHTTP2(true)
	return transport
}

// A failover sends a request to one replica after the other until one answers.
type failover struct {
	urls []*url.URL
	to   http.RoundTripper
	next atomic.Uint32
}

const (
	rounds = 5
	pause  = 200 * time.Millisecond
)

// once are the calls whose second answer differs from the first. The others may be repeated.
var once = []string{quorumlockv1connect.LockServiceReleaseProcedure, quorumlockv1connect.LockServiceClaimTickProcedure}

func (f *failover) RoundTrip(r *http.Request) (answer *http.Response, err error) {
	var body []byte
	if r.Body != nil { // a call has one message, also if its answer is a stream
		defer r.Body.Close()
		if body, err = io.ReadAll(io.LimitReader(r.Body, maxRequest)); err != nil {
			return nil, err
		}
	}
	first := f.next.Add(1)
	for i := range rounds * len(f.urls) { // a call that waits may outlive several replicas
		try := r.Clone(r.Context())
		try.URL, try.Host = f.urls[(int(first)+i)%len(f.urls)].JoinPath(r.URL.Path), ""
		try.URL.RawQuery = r.URL.RawQuery
		try.Body, try.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
		if answer, err = f.to.RoundTrip(try); r.Context().Err() != nil || !again(r, answer, err) {
			break
		}
		if i == rounds*len(f.urls)-1 {
			break
		}
		if err == nil {
			_ = answer.Body.Close()
		}
		if (i+1)%len(f.urls) == 0 { // none can serve: there may be a new leader soon
			select {
			case <-time.After(pause):
			case <-r.Context().Done():
			}
		}
	}
	return answer, err
}

// again reports whether another replica is to be asked, since this one could not serve.
func again(r *http.Request, answer *http.Response, err error) bool {
	if slices.Contains(once, r.URL.Path) {
		return dialFailed(err)
	}
	return err != nil || unavailable(answer)
}

// unavailable reports whether an answer says that its replica cannot serve. gRPC says so behind the messages, of which
// there are none then, and gRPC-Web in the first frame.
func unavailable(answer *http.Response) bool {
	if !strings.HasPrefix(answer.Header.Get("Content-Type"), "application/grpc") {
		return answer.StatusCode == http.StatusServiceUnavailable
	}
	type body struct {
		io.Reader
		io.Closer
	}
	frames := bufio.NewReader(answer.Body)
	first, err := frames.Peek(1)
	answer.Body = body{frames, answer.Body}
	switch {
	case err == io.EOF:
		return answer.Header.Get("Grpc-Status")+answer.Trailer.Get("Grpc-Status") == "14"
	case err == nil && first[0]&0x80 != 0:
		frame, _ := io.ReadAll(frames)
		answer.Body = body{bytes.NewReader(frame), answer.Body}
		return bytes.Contains(bytes.ToLower(frame), []byte("grpc-status: 14"))
	}
	return err != nil
}

// dialFailed reports whether nothing of a request was sent.
func dialFailed(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "dial"
}
