package remote

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"connectrpc.com/connect"
	"connectrpc.com/grpchealth"
	"connectrpc.com/grpcreflect"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockservice"
	"github.com/quorumlock/quorumlock/remote/quorumlockv1"
	"github.com/quorumlock/quorumlock/remote/quorumlockv1/quorumlockv1connect"
)

//go:generate npx -y @bufbuild/buf@1.76.0 generate proto --template proto/buf.gen.yaml

// registerRPCServices registers the lock service (quorumlock.v1.LockService), the RPC API for clients in other
// languages, along with the gRPC health and reflection services.
func (h *handler) registerRPCServices(mux *http.ServeMux) {
	handle := func(path string, next http.Handler) { mux.Handle(path, prepareRequests(next)) }
	path, service := quorumlockv1connect.NewLockServiceHandler(&service{node: h.node},
		boundedDecoding(maxRequestBytes, &h.requestMemory),
		connect.WithCodec(jsonCodec("json")),
		connect.WithCodec(jsonCodec("json"+charsetUTF8)), // otherwise connect uses its own codec, with different keys
		// quorumInterceptor fails calls early once the replica knows that it has no quorum.
		connect.WithInterceptors(connect.UnaryInterceptorFunc(withDeadline), quorumInterceptor{h.node}),
	)
	handle(path, h.withCaller(service))
	healthLimit := boundedDecoding(maxHealthRequest, &h.requestMemory)
	handle(grpchealth.NewHandler(healthChecker{h.node}, healthLimit))
	reflector := grpcreflect.NewStaticReflector(quorumlockv1connect.LockServiceName, grpchealth.HealthV1ServiceName)
	handle(grpcreflect.NewHandlerV1(reflector, healthLimit))
	handle(grpcreflect.NewHandlerV1Alpha(reflector, healthLimit))
}

// maxRefusedRequestBytes is how much is read of a request that is refused. An ordinary request is far smaller.
const maxRefusedRequestBytes = 4 << 10

// withCaller adds the identity of the caller to the request context.
func (h *handler) withCaller(service http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		caller, err := h.identifyCaller(r)
		if err != nil {
			// If an HTTP/2 stream ends before its request has arrived, nginx replaces the response with an error of its own.
			if r.ProtoMajor == 2 {
				_, _ = io.CopyN(io.Discard, r.Body, maxRefusedRequestBytes)
			}
			writeRPCError(w, r, newConnectError(connect.CodePermissionDenied, quorumlockv1.Failure_REASON_DENIED, err))
			return
		}
		_ = http.NewResponseController(w).SetWriteDeadline(time.Time{}) // WriteTimeout must not interrupt a long wait
		service.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), callerKey{}, caller)))
	})
}

type callerKey struct{}

// writeRPCError fails a call in the caller's protocol.
func writeRPCError(w http.ResponseWriter, r *http.Request, err error) {
	_ = connect.NewErrorWriter().Write(w, r, err)
	// gRPC has the error in trailers. Without a flush, net/http adds "Content-Length: 0", and nginx then drops the trailers.
	if w.Header().Get("Trailer") != "" {
		_ = http.NewResponseController(w).Flush()
	}
}

// defaultTimeout is long enough, with the default options, for an election and for the failover of a replica that
// grants locks of the fast tier (the unreplicated "fast/" names).
const defaultTimeout = 15 * time.Second

// withDeadline adds a deadline to a call that has none. Without a quorum, such a call would otherwise block
// indefinitely.
func withDeadline(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, r connect.AnyRequest) (connect.AnyResponse, error) {
		if _, ok := ctx.Deadline(); ok {
			return next(ctx, r)
		}
		acquire, _ := r.Any().(*quorumlockv1.AcquireRequest)
		ctx, cancel := context.WithTimeout(ctx, fromMillis(acquire.GetWaitMs())+defaultTimeout)
		defer cancel()
		return next(ctx, r)
	}
}

// healthChecker implements the gRPC health service. It reports SERVING if the replica is ready and every Raft group has
// a leader.
type healthChecker struct{ node *quorumlock.Node }

func (h healthChecker) Check(_ context.Context, r *grpchealth.CheckRequest) (*grpchealth.CheckResponse, error) {
	if r.Service != "" && r.Service != quorumlockv1connect.LockServiceName {
		return nil, connect.NewError(connect.CodeNotFound, fmt.Errorf("no such service: %.128s", r.Service))
	}
	s := h.node.Status()
	serving := s.Ready && s.Err == nil
	for _, g := range s.Groups {
		serving = serving && g.Leader != 0
	}
	if serving {
		return &grpchealth.CheckResponse{Status: grpchealth.StatusServing}, nil
	}
	return &grpchealth.CheckResponse{Status: grpchealth.StatusNotServing}, nil
}

// service implements quorumlock.v1.LockService.
type service struct{ node *quorumlock.Node }

// noCheck makes authorize skip the permission check. A caller needs no permission to act on its own session and holds.
const noCheck Verb = ""

// authorize returns the replica's lock API for this caller. Unless verb is noCheck, it first checks that the caller may
// apply verb to name. The API is called numbered because a caller may number its requests, which makes retries safe.
func (s *service) authorize(ctx context.Context, verb Verb, name string) (lockservice.Hosting, error) {
	caller := ctx.Value(callerKey{}).(*link.Caller)
	if verb != noCheck {
		if err := caller.May(ctx, string(verb), name); err != nil {
			return nil, newConnectError(connect.CodePermissionDenied, quorumlockv1.Failure_REASON_DENIED, err)
		}
	}
	return door.Core(s.node).LockService(caller), nil
}

// OpenSession opens a session. The caller must number each claim (lock request), so that a repeated call can be told from
// a new one.
func (s *service) OpenSession(ctx context.Context, r *quorumlockv1.OpenSessionRequest) (*quorumlockv1.OpenSessionResponse, error) {
	sessions, err := s.authorize(ctx, VerbConnect, "")
	if err != nil {
		return nil, err
	}
	open := sessions.Open // refuses, and shows the request to send
	if r.Numbered {
		open = sessions.OpenNumbered
	}
	id, lease, err := open(ctx, r.Client, fromMillis(r.TtlMs)) // r.Client is a display name, shown as the Owner of the session's locks
	return &quorumlockv1.OpenSessionResponse{SessionId: id, LeaseMs: toMillis(lease), Numbered: r.Numbered}, toConnectError(err)
}

// KeepAlive renews a session, and reports the holds that were released by force.
func (s *service) KeepAlive(ctx context.Context, r *quorumlockv1.KeepAliveRequest) (*quorumlockv1.KeepAliveResponse, error) {
	sessions, err := s.authorize(ctx, noCheck, "")
	if err != nil {
		return nil, err
	}
	lease, lost, err := sessions.Renew(ctx, r.SessionId)
	resp := &quorumlockv1.KeepAliveResponse{LeaseMs: toMillis(lease)}
	for _, c := range lost {
		resp.Lost = append(resp.Lost, &quorumlockv1.LostHold{Name: c.Name, Number: c.Number})
	}
	return resp, toConnectError(err)
}

func (s *service) CloseSession(ctx context.Context, r *quorumlockv1.CloseSessionRequest) (*quorumlockv1.CloseSessionResponse, error) {
	sessions, err := s.authorize(ctx, noCheck, "")
	if err != nil {
		return nil, err
	}
	return &quorumlockv1.CloseSessionResponse{}, toConnectError(sessions.Close(ctx, r.SessionId))
}

// Acquire requests a lock. A lock that stays held by others is not an error: the response has Granted unset.
func (s *service) Acquire(ctx context.Context, r *quorumlockv1.AcquireRequest) (*quorumlockv1.AcquireResponse, error) {
	sessions, err := s.authorize(ctx, VerbAcquire, r.Name)
	if err != nil {
		return nil, err
	}
	if err := cmp.Or(checkTier(r.Tier, r.Name), checkMode(r)); err != nil {
		return nil, toConnectError(err)
	}
	options := []quorumlock.AcquireOption{quorumlock.Value(r.Value), quorumlock.LockDelay(fromMillis(r.LockDelayMs))}
	if r.Mode == quorumlockv1.Mode_MODE_SHARED {
		options = append(options, quorumlock.Shared())
	}
	if r.Mode == quorumlockv1.Mode_MODE_COUNTED || r.Limit > 0 || r.Permits > 0 {
		options = append(options, quorumlock.Limit(int(r.Limit)), quorumlock.Permits(int(max(r.Permits, 1))))
	}
	result, err := sessions.AcquireClaim(ctx, r.SessionId, link.Claim{Name: r.Name, Number: r.Number}, fromMillis(r.WaitMs), options)
	if held := new(quorumlock.HeldError); errors.As(err, &held) {
		resp := &quorumlockv1.AcquireResponse{Waiters: uint32(held.Ahead), Waiting: result.Waiting} // Waiting: the request is still queued
		if len(held.Holders) > 0 {
			resp.Holder = held.Holders[0].Owner
		}
		return resp, nil
	}
	// Slots are the indexes of the granted permits of a semaphore.
	return &quorumlockv1.AcquireResponse{Granted: err == nil, Token: uint64(result.Token), LeaseMs: toMillis(result.Lease), Slots: toUint32s(result.Slots)}, toConnectError(err)
}

// checkMode returns an error if the request's mode is unknown, or conflicts with its limit or permits. A
// request without a claim number may omit the mode of a counted lock (a semaphore), since earlier releases granted such
// requests, and the caller renews a fast lock by repeating its request.
func checkMode(r *quorumlockv1.AcquireRequest) error {
	counted := r.Mode == quorumlockv1.Mode_MODE_COUNTED
	switch {
	case quorumlockv1.Mode_name[int32(r.Mode)] == "":
		return unknownEnumError("mode", r.Mode.String(), r.Mode.Descriptor())
	case counted && r.Limit == 0:
		return &quorumlock.InvalidError{What: "limit", Value: "0", Rule: "must be 1 or more with MODE_COUNTED"}
	case counted, r.Limit == 0 && r.Permits == 0, r.Mode == quorumlockv1.Mode_MODE_UNSPECIFIED && r.Number == 0:
		return nil
	}
	field, value := "limit", r.Limit
	if value == 0 {
		field, value = "permits", r.Permits
	}
	return &quorumlock.InvalidError{What: field, Value: fmt.Sprint(value), Rule: fmt.Sprintf("is for MODE_COUNTED, and the mode is %s", r.Mode)}
}

// checkTier returns an error if the request specifies a tier and the name belongs to the other tier.
func checkTier(tier, name string) error {
	actual := "strict"
	if strings.HasPrefix(name, quorumlock.FastPrefix) {
		actual = "fast"
	}
	if tier == "" || strings.EqualFold(tier, actual) {
		return nil
	}
	return &quorumlock.InvalidError{What: "tier", Value: fmt.Sprintf("%.64q", tier),
		Rule: fmt.Sprintf("must be %q for %.64q: names that begin with %q are of the fast tier, and all others of the strict one", actual, name, quorumlock.FastPrefix)}
}

func (s *service) Release(ctx context.Context, r *quorumlockv1.ReleaseRequest) (*quorumlockv1.ReleaseResponse, error) {
	sessions, err := s.authorize(ctx, noCheck, "")
	if err != nil {
		return nil, err
	}
	return &quorumlockv1.ReleaseResponse{}, toConnectError(sessions.ReleaseClaim(ctx, r.SessionId, link.Claim{Name: r.Name, Number: r.Number}, fencing.Token(r.Token)))
}

func (s *service) Describe(ctx context.Context, r *quorumlockv1.DescribeRequest) (*quorumlockv1.DescribeResponse, error) {
	if _, err := s.authorize(ctx, VerbDescribe, r.Name); err != nil {
		return nil, err
	}
	info, err := s.node.Describe(ctx, r.Name)
	return &quorumlockv1.DescribeResponse{Lock: lockToProto(&info)}, toConnectError(err)
}

func (s *service) List(ctx context.Context, r *quorumlockv1.ListRequest) (*quorumlockv1.ListResponse, error) {
	sessions, err := s.authorize(ctx, VerbList, r.Prefix)
	if err != nil {
		return nil, err
	}
	page, err := sessions.Page(ctx, r.Prefix, r.After)
	if err != nil {
		return nil, toConnectError(err)
	}
	locks, _ := locksToProto(page) // locks that do not fit start the next page
	return &quorumlockv1.ListResponse{Locks: locks}, nil
}

func (s *service) Watch(ctx context.Context, r *quorumlockv1.WatchRequest, out *connect.ServerStream[quorumlockv1.WatchResponse]) error {
	if _, err := s.authorize(ctx, VerbList, r.Prefix); err != nil {
		return err
	}
	// The request stays in memory as long as the stream, so truncate an oversized prefix. A prefix longer than
	// MaxNameLen matches nothing either way.
	r.Prefix = strings.Clone(r.Prefix[:min(len(r.Prefix), quorumlock.MaxNameLen+1)])
	for e, err := range s.node.Watch(ctx, r.Prefix) {
		if err != nil {
			return toConnectError(err)
		}
		for _, message := range eventToMessages(&e) {
			if err := out.Send(message); err != nil {
				return err
			}
		}
	}
	return nil
}

// ClaimTick takes the right to perform one run of a scheduled job, identified by its planned time or its number (tick).
// This is unrelated to the claims of Acquire, which are lock requests.
func (s *service) ClaimTick(ctx context.Context, r *quorumlockv1.ClaimTickRequest) (*quorumlockv1.ClaimTickResponse, error) {
	if _, err := s.authorize(ctx, VerbClaim, r.Job); err != nil {
		return nil, err
	}
	var claimed bool
	var err error
	switch run := r.Run.(type) {
	case *quorumlockv1.ClaimTickRequest_Planned:
		claimed, err = s.node.ClaimTime(ctx, r.Job, run.Planned.AsTime())
	case *quorumlockv1.ClaimTickRequest_Tick:
		claimed, err = s.node.ClaimTick(ctx, r.Job, run.Tick)
	default: // defaulting to tick 0 would run the job once and never again
		err = &quorumlock.InvalidError{What: "planned", Value: "none", Rule: `set "planned" to the scheduled time of the run, or "tick" to its number`}
	}
	return &quorumlockv1.ClaimTickResponse{Claimed: claimed}, toConnectError(err)
}

func fromMillis(ms uint32) time.Duration { return time.Duration(ms) * time.Millisecond }

// toMillis rounds down, so that a lease is never reported as longer than it is.
func toMillis(d time.Duration) uint32 { return uint32(d / time.Millisecond) }

func toUint32s(values []int) (all []uint32) {
	for _, v := range values {
		all = append(all, uint32(v))
	}
	return all
}

// errorMappings maps library errors to RPC codes and failure reasons. The first match wins.
var errorMappings = []struct {
	err    error
	code   connect.Code
	reason quorumlockv1.Failure_Reason
}{
	{quorumlock.ErrClosed, connect.CodeUnavailable, quorumlockv1.Failure_REASON_CLOSED},
	{quorumlock.ErrRemoved, connect.CodeUnavailable, quorumlockv1.Failure_REASON_CLOSED},
	{quorumlock.ErrFormat, connect.CodeUnavailable, quorumlockv1.Failure_REASON_CLOSED}, // the node stopped at a log entry that it cannot read
	{quorumlock.ErrNoQuorum, connect.CodeUnavailable, quorumlockv1.Failure_REASON_NO_QUORUM},
	{quorumlock.ErrBusy, connect.CodeResourceExhausted, quorumlockv1.Failure_REASON_BUSY},
	{quorumlock.ErrQuota, connect.CodeResourceExhausted, quorumlockv1.Failure_REASON_QUOTA},
	{quorumlock.ErrQueueFull, connect.CodeResourceExhausted, quorumlockv1.Failure_REASON_QUEUE_FULL},
	{quorumlock.ErrTooManyJobs, connect.CodeResourceExhausted, quorumlockv1.Failure_REASON_JOBS},
	{quorumlock.ErrNotHeld, connect.CodeFailedPrecondition, quorumlockv1.Failure_REASON_NOT_HELD},
	{link.ErrClaimEnded, connect.CodeFailedPrecondition, quorumlockv1.Failure_REASON_CLAIM_ENDED}, // a lock request's number was reused
	{quorumlock.ErrMode, connect.CodeFailedPrecondition, quorumlockv1.Failure_REASON_MODE},
	{quorumlock.ErrPermits, connect.CodeFailedPrecondition, quorumlockv1.Failure_REASON_MODE},
	{quorumlock.ErrTickAhead, connect.CodeFailedPrecondition, quorumlockv1.Failure_REASON_TICK_AHEAD},
	{quorumlock.ErrSessionExpired, connect.CodeNotFound, quorumlockv1.Failure_REASON_SESSION},
	{quorumlock.ErrSessionClosed, connect.CodeNotFound, quorumlockv1.Failure_REASON_SESSION},
	{quorumlock.ErrInvalid, connect.CodeInvalidArgument, quorumlockv1.Failure_REASON_INVALID},
	{quorumlock.ErrNotReplica, connect.CodeUnimplemented, quorumlockv1.Failure_REASON_UNSPECIFIED},
	{context.Canceled, connect.CodeCanceled, quorumlockv1.Failure_REASON_UNSPECIFIED},
	{context.DeadlineExceeded, connect.CodeDeadlineExceeded, quorumlockv1.Failure_REASON_UNSPECIFIED},
}

// toConnectError converts a library error to an RPC error. It returns nil if err is nil.
func toConnectError(err error) error {
	if err == nil {
		return nil
	}
	for _, f := range errorMappings {
		if errors.Is(err, f.err) {
			return newConnectError(f.code, f.reason, err)
		}
	}
	return newConnectError(connect.CodeInternal, quorumlockv1.Failure_REASON_UNSPECIFIED, err)
}

// newConnectError returns an RPC error with a Failure detail that carries the reason and, for a quota error, the retry
// delay.
func newConnectError(code connect.Code, reason quorumlockv1.Failure_Reason, err error) error {
	e := connect.NewError(code, truncateError(err))
	f := &quorumlockv1.Failure{Reason: reason}
	if q := new(quorumlock.QuotaError); errors.As(err, &q) {
		f.RetryAfterMs = toMillis(q.RetryAfter + time.Millisecond) // toMillis rounds down, and an early retry would fail
	}
	if detail, err := connect.NewErrorDetail(f); err == nil {
		e.AddDetail(detail)
	}
	return e
}
