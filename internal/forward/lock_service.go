package forward

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/queue"
)

// MethodService is the method of the calls that carry a ServiceRequest, under the key "service".
const MethodService = "lock_service"

// The operations of a ServiceRequest.
const (
	OpOpen         = "open"
	OpOpenNumbered = "open_numbered"
	OpKeepAlive    = "keep_alive"
	OpRenew        = "renew"
	OpClose        = "close"
	OpAcquire      = "acquire"
	OpRelease      = "release"
)

// A ServiceRequest is a call of the lock service that another instance has authorized and forwarded. Like its response,
// it travels between different releases, so its keys must not change.
type ServiceRequest struct {
	Op  string        `json:"op"`
	Age time.Duration `json:"age,omitzero"` // since it reached that instance

	CallerName []byte           `json:"caller_name,omitempty"` // a JSON string would merge names that are not UTF-8
	CallerHost string           `json:"caller_host,omitzero"`
	MaxClients int              `json:"max_clients,omitzero"`
	Quotas     []locktype.Quota `json:"quotas,omitempty"`

	Session  string        `json:"session,omitzero"`
	Owner    string        `json:"owner,omitzero"`
	TTL      time.Duration `json:"ttl,omitzero"`
	Claim    link.Claim    `json:"claim,omitzero"`
	Token    fencing.Token `json:"token,omitzero"`
	Wait     time.Duration `json:"wait,omitzero"`
	Mode     queue.Mode    `json:"mode,omitzero"`
	Permits  int           `json:"permits,omitzero"`
	Limit    int           `json:"limit,omitzero"`
	MaxQueue uint32        `json:"max_queue,omitzero"`
	Delay    time.Duration `json:"delay,omitzero"`
	Value    string        `json:"value,omitzero"`
}

// A ServiceResponse is the result of a ServiceRequest that a replica has carried out.
type ServiceResponse struct {
	Session string        `json:"session,omitzero"`
	Lease   time.Duration `json:"lease,omitzero"`
	Lost    []link.Claim  `json:"lost,omitempty"`
	Grant   link.Grant    `json:"grant,omitzero"`
	Error   *serviceError `json:"error,omitempty"`
}

// serviceErrors are the errors that a serviceError keeps matching, by their names on the wire.
var serviceErrors = map[string]error{
	"no_quorum": errs.ErrNoQuorum, "busy": errs.ErrBusy, "quota": errs.ErrQuota, "queue_full": errs.ErrQueueFull, "held": errs.ErrHeld,
	"not_held": errs.ErrNotHeld, "claim_ended": link.ErrClaimEnded, "mode": errs.ErrMode, "permits": errs.ErrPermits,
	"session_expired": errs.ErrSessionExpired, "session_closed": errs.ErrSessionClosed, "invalid": errs.ErrInvalid, "format": errs.ErrFormat,
}

// A serviceError has all that package remote reads from an error.
type serviceError struct {
	Text    string               `json:"text"`
	Matches []string             `json:"matches,omitempty"` // keys of serviceErrors
	Held    *locktype.HeldError  `json:"held,omitempty"`
	Quota   *locktype.QuotaError `json:"quota,omitempty"`
}

func newServiceError(err error) *serviceError {
	e := &serviceError{Text: err.Error()}
	errors.As(err, &e.Held)
	errors.As(err, &e.Quota)
	for name, target := range serviceErrors {
		if errors.Is(err, target) {
			e.Matches = append(e.Matches, name)
		}
	}
	return e
}

func (e *serviceError) Error() string { return e.Text }

func (e *serviceError) Unwrap() (all []error) {
	if e.Held != nil {
		all = append(all, e.Held)
	}
	if e.Quota != nil {
		all = append(all, e.Quota)
	}
	for _, name := range e.Matches {
		if err := serviceErrors[name]; err != nil {
			all = append(all, err)
		}
	}
	return all
}

// A LockService serves forwarded requests with the lock service of a hosted replica.
type LockService struct {
	// WithQuorum derives a context that also ends when the replica knows that it has no quorum.
	WithQuorum func(context.Context) (context.Context, context.CancelFunc)
	// Err returns why the replica has stopped, or nil.
	Err func() error
	// Hosting returns a caller's view of the service, for a request of the given age. If the replica may no longer serve
	// when a call ends, the call must return ErrWithheld in place of a lease.
	Hosting     func(caller *link.Caller, age time.Duration) link.NumberedHosting
	ErrWithheld error
}

// Serve writes the response to q. It returns an error instead if another replica might do better.
func (s LockService) Serve(ctx context.Context, q *ServiceRequest, out io.Writer) error {
	ctx, cancel := s.WithQuorum(ctx)
	defer cancel()
	if err := context.Cause(ctx); err != nil {
		return fmt.Errorf("%w: %w", ErrNotServing, err)
	}
	caller := &link.Caller{Name: string(q.CallerName), Host: q.CallerHost, MaxClients: q.MaxClients, Quotas: q.Quotas}
	r, err := q.run(ctx, s.Hosting(caller, q.Age))
	switch {
	case err == nil:
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case s.Err() != nil, errors.Is(err, errs.ErrClosed), errors.Is(err, errs.ErrRemoved):
		return errors.New("its replica has stopped")
	case errors.Is(err, s.ErrWithheld):
		return errors.New("it was paused or isolated during the call")
	case errors.Is(err, ErrNotServing):
		return err
	default:
		r.Error = newServiceError(err)
	}
	return json.NewEncoder(out).Encode(r)
}

func (q *ServiceRequest) run(ctx context.Context, service link.NumberedHosting) (r ServiceResponse, err error) {
	switch q.Op {
	case OpOpen:
		r.Session, r.Lease, err = service.Open(ctx, q.Owner, q.TTL)
	case OpOpenNumbered:
		r.Session, r.Lease, err = service.OpenNumbered(ctx, q.Owner, q.TTL)
	case OpKeepAlive:
		r.Lease, err = service.KeepAlive(ctx, q.Session)
	case OpRenew:
		r.Lease, r.Lost, err = service.Renew(ctx, q.Session)
	case OpClose:
		err = service.Close(ctx, q.Session)
	case OpAcquire:
		wait := min(q.Wait, max(q.Wait-q.Age, 1)) // 0 would turn a wait into a try
		r.Grant, err = service.AcquireClaim(ctx, q.Session, q.Claim, wait, []session.AcquireOption{func(o *session.AcquireOptions) {
			*o = session.AcquireOptions{Mode: q.Mode, Permits: q.Permits, Limit: q.Limit, MaxQueue: q.MaxQueue, Delay: q.Delay, Value: q.Value}
		}})
		if err == nil { // the caller counts from before the attempts at other voters
			r.Grant.Lease += session.DiscountDrift(q.Age)
		}
	case OpRelease:
		err = service.ReleaseClaim(ctx, q.Session, q.Claim, q.Token)
	default:
		err = fmt.Errorf("%w: it is of an older version, which does not know the call %.64q: upgrade it", ErrNotServing, q.Op)
	}
	return r, err
}

// Encoder returns a function that encodes the request for one attempt, with its age at that moment.
func (q ServiceRequest) Encoder(caller *link.Caller, leaseClock func() time.Duration) func() (json.RawMessage, error) {
	q.CallerName = []byte(caller.Name)
	q.CallerHost = caller.Host
	q.MaxClients = caller.MaxClients
	q.Quotas, _ = caller.Quotas.([]locktype.Quota)
	arrived := leaseClock()
	return func() (json.RawMessage, error) {
		attempt := q // hedged attempts run at the same time
		attempt.Age = leaseClock() - arrived
		return json.Marshal(struct {
			Method  string          `json:"method"`
			Service *ServiceRequest `json:"service"`
		}{MethodService, &attempt})
	}
}

// DecodeResponse decodes the output of LockService.Serve, and returns the error that the response carries.
func DecodeResponse(output json.RawMessage) (ServiceResponse, error) {
	var r ServiceResponse
	if err := json.Unmarshal(output, &r); err != nil {
		return ServiceResponse{}, fmt.Errorf("%w: the response to a forwarded call: %w", errs.ErrFormat, err)
	}
	if r.Error != nil {
		return r, r.Error
	}
	return r, nil
}
