package remote

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httputil"
	"regexp"
	"strings"
	"time"

	"connectrpc.com/connect"

	"github.com/quorumlock/quorumlock/remote/quorumlockv1"
	"github.com/quorumlock/quorumlock/remote/quorumlockv1/quorumlockv1connect"
)

// NewProxy returns a handler that passes calls of quorumlock.v1.LockService on to replicas, whose URLs are as in
// Options. It keeps nothing of a session, so any number of processes may serve it: a front door for callers that are to know
// one address only.
//
// A call moves to another replica if its own fails, falls silent or has no quorum, and later calls avoid that replica until it
// serves again. Release and ClaimTick are sent only once. A Watch goes on with KIND_MISSED and a new snapshot. See
// docs/design/clients.md.
//
// Replicas see the certificate of the proxy, and not that of its caller. They get the caller's headers, but credentials in a URL
// take the place of its Authorization. conf is not changed.
//
// Request bodies are bounded as in NewHandler.
//
// Invalid URLs are an error matching quorumlock.ErrOptions.
func NewProxy(replicas []string, conf *tls.Config) (http.Handler, error) {
	urls, err := parse(replicas, conf)
	if err != nil {
		return nil, err
	}
	return guardWaits(&proxy{pool: newReplicaPool(urls, conf)}), nil
}

type proxy struct {
	pool   *replicaPool
	memory memoryLimit
}

// procedure matches the paths of what mount serves. The server of a replica may have more, such as a dashboard.
var procedure = regexp.MustCompile(`^/?(quorumlock\.v1\.LockService|grpc\.(health|reflection)\.[\w.]+)/\w+$`)

// A policy says how the proxy treats the calls of a procedure. docs/design/clients.md has the reason for each.
type policy struct {
	repeat bool // it may be sent again after it may have reached a replica
	hedge  bool // also while an earlier copy is under way
	vet    bool // it first waits for a replica that has just served a probe
	long   bool // it may stay open for long
	watch  bool // its answer is a stream that can go on at another replica
	pipe   bool // its request and its answer are streams, which are passed on as they come
}

func policyOf(path string) policy {
	switch path = "/" + strings.TrimPrefix(path, "/"); path {
	case quorumlockv1connect.LockServiceKeepAliveProcedure:
		return policy{repeat: true, hedge: true}
	case quorumlockv1connect.LockServiceOpenSessionProcedure, quorumlockv1connect.LockServiceCloseSessionProcedure,
		quorumlockv1connect.LockServiceDescribeProcedure, quorumlockv1connect.LockServiceListProcedure:
		return policy{repeat: true}
	case quorumlockv1connect.LockServiceAcquireProcedure:
		return policy{repeat: true, long: true}
	case quorumlockv1connect.LockServiceWatchProcedure:
		return policy{repeat: true, long: true, watch: true}
	case "/grpc.health.v1.Health/Check":
		return policy{repeat: true, vet: true}
	}
	if strings.HasPrefix(path, "/grpc.") {
		return policy{vet: true, long: true, pipe: true}
	}
	return policy{vet: true} // Release, ClaimTick, and whatever a newer replica serves
}

// lateAnswer is how long after the caller's deadline the proxy still waits. The replica's own error says more.
const lateAnswer = 250 * time.Millisecond

func (p *proxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	r, finish := limitBody(w, r, &p.memory)
	defer finish()
	if !procedure.MatchString(r.URL.Path) {
		http.NotFound(w, r)
		return
	}
	c := &proxyCall{pool: p.pool, policy: policyOf(r.URL.Path)}
	ctx, cancel := context.WithCancel(r.Context()) // ends the attempt whose answer is passed on
	defer cancel()
	if timeout, ok := timeoutOf(r.Header); ok {
		c.deadline = time.Now().Add(timeout)
		ctx, cancel = context.WithDeadline(ctx, c.deadline.Add(lateAnswer))
		defer cancel()
	}
	refuse := func(w http.ResponseWriter, _ *http.Request, err error) {
		_ = connect.NewErrorWriter().Write(w, r, proxyError(err))
	}
	if !c.pipe && r.Body != nil {
		var err error
		if c.body, err = io.ReadAll(http.MaxBytesReader(w, r.Body, envelopeLen+maxRequest)); err != nil {
			refuse(w, r, err)
			return
		}
	}
	_ = http.NewResponseController(w).SetWriteDeadline(time.Time{}) // the server's is for calls that end soon
	(&httputil.ReverseProxy{Transport: c, Rewrite: rewrite, ErrorHandler: refuse}).ServeHTTP(w, r.WithContext(ctx))
}

func rewrite(r *httputil.ProxyRequest) {
	r.SetXForwarded()
	for _, name := range []string{"Connection", "Upgrade", "Expect"} { // these were meant for the proxy
		r.Out.Header.Del(name)
	}
}

// proxyError returns what a caller is told if there is no answer of a replica to pass on.
func proxyError(err error) error {
	if _, ok := errors.AsType[*http.MaxBytesError](err); ok {
		return fail(connect.CodeResourceExhausted, quorumlockv1.Failure_REASON_INVALID, fmt.Errorf("the request is larger than %d bytes", maxRequest))
	}
	if refusal, ok := errors.AsType[*connect.Error](err); ok { // of a requestBody
		return refusal
	}
	if err == context.DeadlineExceeded { // of the call, and not of a dial
		return fail(connect.CodeDeadlineExceeded, quorumlockv1.Failure_REASON_UNSPECIFIED, errors.New("no replica answered the proxy before the deadline"))
	}
	return fail(connect.CodeUnavailable, quorumlockv1.Failure_REASON_NO_QUORUM, fmt.Errorf("no replica answered the proxy: %w", err))
}
