package forward

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockservice"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/session"
)

// A LockService serves forwarded requests with the lock service of a hosted replica.
type LockService struct {
	// WithQuorum derives a context that also ends when the replica knows that it has no quorum.
	WithQuorum func(context.Context) (context.Context, context.CancelFunc)
	// Err returns why the replica has stopped, or nil.
	Err func() error
	// Hosting returns a caller's view of the service, for a request of the given age. If the replica may no longer serve
	// when a call ends, the call must return ErrWithheld in place of a lease.
	Hosting     func(caller *link.Caller, age time.Duration) lockservice.Hosting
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

func (q *ServiceRequest) run(ctx context.Context, service lockservice.Hosting) (r ServiceResponse, err error) {
	switch q.Op {
	case OpOpen:
		r.Session, r.Lease, err = service.Open(ctx, q.Owner, q.TTL)
	case OpOpenNumbered:
		r.Session, r.Lease, err = service.OpenNumbered(ctx, q.Owner, q.TTL)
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
