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

	"github.com/quorumlock/quorumlock/internal/origin"
	"github.com/quorumlock/quorumlock/remote/quorumlockv1"
	"github.com/quorumlock/quorumlock/remote/quorumlockv1/quorumlockv1connect"
)

// NewProxy returns a handler that forwards the calls of quorumlock.v1.LockService (the RPC API for clients in other
// languages) to replicas, whose URLs have the same form as Options.Replicas. It gives callers a single address for the
// cluster. The proxy keeps no session state, so any number of processes may run it.
//
// A call fails over to another replica if its replica fails, stops responding or has no quorum, and later calls avoid
// that replica until it recovers. Release and ClaimTick (which claims one run of a scheduled job) are not idempotent,
// and are sent only once. A Watch continues with a KIND_MISSED message, which marks the gap, and a new snapshot of the
// locks. See [the design of clients].
//
// Replicas see the proxy's certificate, not the caller's. That certificate admits only the callers that NewHandler would
// admit in the proxy's place: those on the proxy's machine, and those whose certificate the proxy's server has verified.
// For other callers, the replicas need HandlerOptions.Authorize, and Access.Client is empty. Replicas receive the caller's
// headers, but credentials in a URL replace the caller's Authorization header. NewProxy does not modify conf.
//
// Request bodies are bounded as in NewHandler.
//
// Invalid URLs return an error matching quorumlock.ErrOptions.
//
// [the design of clients]: https://github.com/quorumlock/quorumlock/blob/main/docs/design/clients.md
func NewProxy(replicas []string, conf *tls.Config) (http.Handler, error) {
	urls, err := parseReplicas(replicas, conf)
	if err != nil {
		return nil, err
	}
	return limitConcurrentLongLivedCalls(&proxy{pool: newReplicaPool(urls, conf)}), nil
}

// A proxy is the handler behind NewProxy.
type proxy struct {
	pool          *replicaPool
	requestMemory memoryLimit // bounds the memory of request bodies
}

// procedurePattern matches the paths that handler.registerRPCServices serves. The proxy forwards no others, since a
// replica's server may also serve a dashboard, for example.
var procedurePattern = regexp.MustCompile(`^/?(quorumlock\.v1\.LockService|grpc\.(health|reflection)\.[\w.]+)/\w+$`)

// A callPolicy describes how the proxy forwards the calls of one RPC procedure. docs/design/clients.md gives the
// reasons.
type callPolicy struct {
	retryable   bool // may be resent even if a replica may have received it
	hedged      bool // may be resent while an earlier attempt is still in flight
	probeFirst  bool // first waits a bounded time for some replica to pass a fresh health probe
	longLived   bool // may stay open for a long time
	watch       bool // the response is a stream that can resume on another replica
	passthrough bool // the request and response are streams, forwarded unbuffered
}

// policyOf returns the policy for the procedure with the given URL path.
func policyOf(path string) callPolicy {
	switch path = "/" + strings.TrimPrefix(path, "/"); path {
	case quorumlockv1connect.LockServiceKeepAliveProcedure:
		return callPolicy{retryable: true, hedged: true}
	case quorumlockv1connect.LockServiceOpenSessionProcedure, quorumlockv1connect.LockServiceCloseSessionProcedure,
		quorumlockv1connect.LockServiceDescribeProcedure, quorumlockv1connect.LockServiceListProcedure:
		return callPolicy{retryable: true}
	case quorumlockv1connect.LockServiceAcquireProcedure:
		return callPolicy{retryable: true, longLived: true}
	case quorumlockv1connect.LockServiceWatchProcedure:
		return callPolicy{retryable: true, longLived: true, watch: true}
	case "/grpc.health.v1.Health/Check":
		return callPolicy{retryable: true, probeFirst: true}
	}
	if strings.HasPrefix(path, "/grpc.") {
		return callPolicy{probeFirst: true, longLived: true, passthrough: true}
	}
	return callPolicy{probeFirst: true} // Release, ClaimTick, and any procedure added by a newer release
}

// deadlineSlack is how long the proxy keeps waiting past the caller's deadline, because the replica's own timeout error
// is more informative than the proxy's.
const deadlineSlack = 250 * time.Millisecond

func (p *proxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	r, finish := limitBody(w, r, &p.requestMemory)
	defer finish()
	if !procedurePattern.MatchString(r.URL.Path) {
		http.NotFound(w, r)
		return
	}
	c := &proxyCall{pool: p.pool, callPolicy: policyOf(r.URL.Path)}
	ctx, cancel := context.WithCancel(r.Context()) // cancels the attempt whose response is forwarded
	defer cancel()
	if timeout, ok := parseTimeout(r.Header); ok {
		c.deadline = time.Now().Add(timeout)
		ctx, cancel = context.WithDeadline(ctx, c.deadline.Add(deadlineSlack))
		defer cancel()
	}
	writeError := func(w http.ResponseWriter, _ *http.Request, err error) {
		writeRPCError(w, r, proxyError(err, isKnown(r)))
	}
	if !c.passthrough && r.Body != nil {
		var err error
		if c.body, err = io.ReadAll(http.MaxBytesReader(w, r.Body, envelopeHeaderLen+maxRequestBytes)); err != nil {
			writeError(w, r, err)
			return
		}
	}
	_ = http.NewResponseController(w).SetWriteDeadline(time.Time{}) // WriteTimeout must not interrupt a long wait
	(&httputil.ReverseProxy{Transport: c, Rewrite: rewriteRequest, ErrorHandler: writeError}).ServeHTTP(w, r.WithContext(ctx))
}

func rewriteRequest(r *httputil.ProxyRequest) {
	if !origin.IsLocal(r.In) { // a replica on this machine serves a local caller with or without the proxy
		r.SetXForwarded()
	}
	if !isKnown(r.In) {
		r.Out.Header.Set(unknownCallerHeader, "true")
	}
	for _, name := range []string{"Connection", "Upgrade", "Expect"} { // these apply only to the hop to the proxy
		r.Out.Header.Del(name)
	}
}

// proxyError converts err to the error that the caller receives when there is no replica response to forward.
// Only a known caller learns the addresses of the replicas.
func proxyError(err error, isCallerKnown bool) error {
	if _, ok := errors.AsType[*http.MaxBytesError](err); ok {
		return newConnectError(connect.CodeResourceExhausted, quorumlockv1.Failure_REASON_INVALID, fmt.Errorf("the request is larger than %d bytes", maxRequestBytes))
	}
	if connectErr, ok := errors.AsType[*connect.Error](err); ok { // returned by requestBody.Read
		return connectErr
	}
	if err == context.DeadlineExceeded { // the call's own deadline, not a dial timeout
		return newConnectError(connect.CodeDeadlineExceeded, quorumlockv1.Failure_REASON_UNSPECIFIED, errors.New("no replica answered the proxy before the deadline"))
	}
	noAnswer := errors.New("no replica answered the proxy")
	if isCallerKnown {
		noAnswer = fmt.Errorf("%w: %w", noAnswer, err)
	} else if errors.Is(err, errMayHaveTakenEffect) {
		noAnswer = fmt.Errorf("%w: %w", noAnswer, errMayHaveTakenEffect)
	}
	return newConnectError(connect.CodeUnavailable, quorumlockv1.Failure_REASON_NO_QUORUM, noAnswer)
}
