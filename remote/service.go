package remote

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"connectrpc.com/connect"
	"connectrpc.com/grpchealth"
	"connectrpc.com/grpcreflect"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/remote/quorumlockv1"
	"github.com/quorumlock/quorumlock/remote/quorumlockv1/quorumlockv1connect"
)

//go:generate npx -y @bufbuild/buf@1.76.0 generate proto --template proto/buf.gen.yaml

// mount serves quorumlock.v1.LockService, and the health and reflection services of gRPC.
func (h *handler) mount(mux *http.ServeMux) {
	handle := func(path string, next http.Handler) { mux.Handle(path, checkHTTP(next)) }
	path, service := quorumlockv1connect.NewLockServiceHandler(&service{node: h.node},
		readLimit(maxRequest, &h.memory),
		connect.WithCodec(jsonCodec("json")),
		connect.WithCodec(jsonCodec("json"+charsetUTF8)), // or connect would use its own, with other keys
		connect.WithInterceptors(connect.UnaryInterceptorFunc(withDeadline), needQuorum{h.node}),
	)
	handle(path, h.withCaller(service))
	probeLimit := readLimit(maxProbe, &h.memory)
	handle(grpchealth.NewHandler(health{h.node}, probeLimit))
	reflector := grpcreflect.NewStaticReflector(quorumlockv1connect.LockServiceName, grpchealth.HealthV1ServiceName)
	handle(grpcreflect.NewHandlerV1(reflector, probeLimit))
	handle(grpcreflect.NewHandlerV1Alpha(reflector, probeLimit))
}

// withCaller puts the caller into the context of a call.
func (h *handler) withCaller(service http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		caller := h.caller(w, r)
		if caller == nil {
			return
		}
		_ = http.NewResponseController(w).SetWriteDeadline(time.Time{}) // the server's is for calls that end soon
		service.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), callerKey{}, caller)))
	})
}

type callerKey struct{}

// defaultTimeout outlasts an election and the loss of a slot's owner, with the default options.
const defaultTimeout = 15 * time.Second

// withDeadline bounds a call that has no deadline. Without a majority it would wait in silence.
func withDeadline(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, r connect.AnyRequest) (connect.AnyResponse, error) {
		if _, ok := ctx.Deadline(); ok {
			return next(ctx, r)
		}
		acquire, _ := r.Any().(*quorumlockv1.AcquireRequest)
		ctx, cancel := context.WithTimeout(ctx, span(acquire.GetWaitMs())+defaultTimeout)
		defer cancel()
		return next(ctx, r)
	}
}

// health says whether the replica can serve.
type health struct{ node *quorumlock.Node }

func (h health) Check(_ context.Context, r *grpchealth.CheckRequest) (*grpchealth.CheckResponse, error) {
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

// allowed returns what serves the sessions of the caller, if it may do something.
func (s *service) allowed(ctx context.Context, verb Verb, name string) (link.NumberedHosting, error) {
	caller := ctx.Value(callerKey{}).(*link.Caller)
	if verb != "" {
		if err := caller.May(ctx, string(verb), name); err != nil {
			return nil, fail(connect.CodePermissionDenied, quorumlockv1.Failure_REASON_DENIED, err)
		}
	}
	return link.HostNumbered(s.node, caller), nil
}

func (s *service) OpenSession(ctx context.Context, r *quorumlockv1.OpenSessionRequest) (*quorumlockv1.OpenSessionResponse, error) {
	h, err := s.allowed(ctx, VerbConnect, "")
	if err != nil {
		return nil, err
	}
	open := h.Open
	if r.Numbered {
		open = h.OpenNumbered
	}
	id, lease, err := open(ctx, r.Client, span(r.TtlMs))
	return &quorumlockv1.OpenSessionResponse{SessionId: id, LeaseMs: millis(lease), Numbered: r.Numbered}, failure(err)
}

func (s *service) KeepAlive(ctx context.Context, r *quorumlockv1.KeepAliveRequest) (*quorumlockv1.KeepAliveResponse, error) {
	h, err := s.allowed(ctx, "", "")
	if err != nil {
		return nil, err
	}
	lease, lost, err := h.Renew(ctx, r.SessionId)
	a := &quorumlockv1.KeepAliveResponse{LeaseMs: millis(lease)}
	for _, c := range lost {
		a.Lost = append(a.Lost, &quorumlockv1.LostHold{Name: c.Name, Number: c.Number})
	}
	return a, failure(err)
}

func (s *service) CloseSession(ctx context.Context, r *quorumlockv1.CloseSessionRequest) (*quorumlockv1.CloseSessionResponse, error) {
	h, err := s.allowed(ctx, "", "")
	if err != nil {
		return nil, err
	}
	return &quorumlockv1.CloseSessionResponse{}, failure(h.Close(ctx, r.SessionId))
}

func (s *service) Acquire(ctx context.Context, r *quorumlockv1.AcquireRequest) (*quorumlockv1.AcquireResponse, error) {
	h, err := s.allowed(ctx, VerbAcquire, r.Name)
	if err != nil {
		return nil, err
	}
	if err := cmp.Or(checkTier(r.Tier, r.Name), checkMode(r)); err != nil {
		return nil, failure(err)
	}
	options := []quorumlock.AcquireOption{quorumlock.Value(r.Value), quorumlock.LockDelay(span(r.LockDelayMs))}
	if r.Mode == quorumlockv1.Mode_MODE_SHARED {
		options = append(options, quorumlock.Shared())
	}
	if r.Mode == quorumlockv1.Mode_MODE_COUNTED || r.Limit > 0 || r.Permits > 0 {
		options = append(options, quorumlock.Limit(int(r.Limit)), quorumlock.Permits(int(max(r.Permits, 1))))
	}
	g, err := h.AcquireClaim(ctx, r.SessionId, link.Claim{Name: r.Name, Number: r.Number}, span(r.WaitMs), options)
	if held := new(quorumlock.HeldError); errors.As(err, &held) {
		a := &quorumlockv1.AcquireResponse{Waiters: uint32(held.Ahead), Waiting: g.Waiting}
		if len(held.Holders) > 0 {
			a.Holder = held.Holders[0].Owner
		}
		return a, nil
	}
	return &quorumlockv1.AcquireResponse{Granted: err == nil, Token: uint64(g.Token), LeaseMs: millis(g.Lease), Slots: unsigned(g.Slots)}, failure(err)
}

// checkMode returns an error if the mode of a request is unknown, or its permits do not fit it. Callers without numbers may
// leave the mode of a counted lock out, as they always could.
func checkMode(r *quorumlockv1.AcquireRequest) error {
	counted := r.Mode == quorumlockv1.Mode_MODE_COUNTED
	switch {
	case quorumlockv1.Mode_name[int32(r.Mode)] == "":
		return unknownEnum("mode", r.Mode.String(), r.Mode.Descriptor())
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

// checkTier returns an error if a caller takes a name for one of the other tier.
func checkTier(tier, name string) error {
	is := "strict"
	if strings.HasPrefix(name, quorumlock.FastPrefix) {
		is = "fast"
	}
	if tier == "" || strings.EqualFold(tier, is) {
		return nil
	}
	return &quorumlock.InvalidError{What: "tier", Value: fmt.Sprintf("%.64q", tier),
		Rule: fmt.Sprintf("must be %q for %.64q: names that begin with %q are of the fast tier, and all others of the strict one", is, name, quorumlock.FastPrefix)}
}

func (s *service) Release(ctx context.Context, r *quorumlockv1.ReleaseRequest) (*quorumlockv1.ReleaseResponse, error) {
	h, err := s.allowed(ctx, "", "")
	if err != nil {
		return nil, err
	}
	return &quorumlockv1.ReleaseResponse{}, failure(h.ReleaseClaim(ctx, r.SessionId, link.Claim{Name: r.Name, Number: r.Number}, fencing.Token(r.Token)))
}

func (s *service) Describe(ctx context.Context, r *quorumlockv1.DescribeRequest) (*quorumlockv1.DescribeResponse, error) {
	if _, err := s.allowed(ctx, VerbDescribe, r.Name); err != nil {
		return nil, err
	}
	info, err := s.node.Describe(ctx, r.Name)
	return &quorumlockv1.DescribeResponse{Lock: lockOf(&info)}, failure(err)
}

func (s *service) List(ctx context.Context, r *quorumlockv1.ListRequest) (*quorumlockv1.ListResponse, error) {
	h, err := s.allowed(ctx, VerbList, r.Prefix)
	if err != nil {
		return nil, err
	}
	page, err := h.Page(ctx, r.Prefix, r.After)
	if err != nil {
		return nil, failure(err)
	}
	locks, _ := locksOf(page.([]quorumlock.LockInfo)) // the rest begins the next page
	return &quorumlockv1.ListResponse{Locks: locks}, nil
}

func (s *service) Watch(ctx context.Context, r *quorumlockv1.WatchRequest, out *connect.ServerStream[quorumlockv1.WatchResponse]) error {
	if _, err := s.allowed(ctx, VerbList, r.Prefix); err != nil {
		return err
	}
	// The request lives as long as the stream. A prefix that is longer than any name matches none, however long it is.
	r.Prefix = strings.Clone(r.Prefix[:min(len(r.Prefix), quorumlock.MaxNameLen+1)])
	for e, err := range s.node.Watch(ctx, r.Prefix) {
		if err != nil {
			return failure(err)
		}
		for _, message := range messagesOf(&e) {
			if err := out.Send(message); err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *service) ClaimTick(ctx context.Context, r *quorumlockv1.ClaimTickRequest) (*quorumlockv1.ClaimTickResponse, error) {
	if _, err := s.allowed(ctx, VerbClaim, r.Job); err != nil {
		return nil, err
	}
	var claimed bool
	var err error
	switch run := r.Run.(type) {
	case *quorumlockv1.ClaimTickRequest_Planned:
		claimed, err = s.node.ClaimTime(ctx, r.Job, run.Planned.AsTime())
	case *quorumlockv1.ClaimTickRequest_Tick:
		claimed, err = s.node.ClaimTick(ctx, r.Job, run.Tick)
	default: // as tick 0, the job would run once and never again
		err = &quorumlock.InvalidError{What: "planned", Value: "none", Rule: `set "planned" to the scheduled time of the run, or "tick" to its number`}
	}
	return &quorumlockv1.ClaimTickResponse{Claimed: claimed}, failure(err)
}

func span(ms uint32) time.Duration { return time.Duration(ms) * time.Millisecond }

// millis rounds down: no lease is longer than it is.
func millis(d time.Duration) uint32 { return uint32(d / time.Millisecond) }

func unsigned(slots []int) (all []uint32) {
	for _, slot := range slots {
		all = append(all, uint32(slot))
	}
	return all
}

// failures are the errors of the library as the service tells them. The first that matches counts.
var failures = []struct {
	err    error
	code   connect.Code
	reason quorumlockv1.Failure_Reason
}{
	{quorumlock.ErrClosed, connect.CodeUnavailable, quorumlockv1.Failure_REASON_CLOSED},
	{quorumlock.ErrRemoved, connect.CodeUnavailable, quorumlockv1.Failure_REASON_CLOSED},
	{quorumlock.ErrFormat, connect.CodeUnavailable, quorumlockv1.Failure_REASON_CLOSED},
	{quorumlock.ErrNoQuorum, connect.CodeUnavailable, quorumlockv1.Failure_REASON_NO_QUORUM},
	{quorumlock.ErrBusy, connect.CodeResourceExhausted, quorumlockv1.Failure_REASON_BUSY},
	{quorumlock.ErrQuota, connect.CodeResourceExhausted, quorumlockv1.Failure_REASON_QUOTA},
	{quorumlock.ErrQueueFull, connect.CodeResourceExhausted, quorumlockv1.Failure_REASON_QUEUE_FULL},
	{quorumlock.ErrTooManyJobs, connect.CodeResourceExhausted, quorumlockv1.Failure_REASON_JOBS},
	{quorumlock.ErrNotHeld, connect.CodeFailedPrecondition, quorumlockv1.Failure_REASON_NOT_HELD},
	{link.ErrClaimEnded, connect.CodeFailedPrecondition, quorumlockv1.Failure_REASON_CLAIM_ENDED},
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

// failure returns the error that the service tells for one of the library, or nil.
func failure(err error) error {
	if err == nil {
		return nil
	}
	for _, f := range failures {
		if errors.Is(err, f.err) {
			return fail(f.code, f.reason, err)
		}
	}
	return fail(connect.CodeInternal, quorumlockv1.Failure_REASON_UNSPECIFIED, err)
}

func fail(code connect.Code, reason quorumlockv1.Failure_Reason, err error) error {
	e := connect.NewError(code, abbreviate(err))
	f := &quorumlockv1.Failure{Reason: reason}
	if q := new(quorumlock.QuotaError); errors.As(err, &q) {
		f.RetryAfterMs = millis(q.RetryAfter + time.Millisecond)
	}
	if detail, err := connect.NewErrorDetail(f); err == nil {
		e.AddDetail(detail)
	}
	return e
}
