package node

import (
	"context"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/forward"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockservice"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/locktype"
)

// A forwardingService is the lock service of an instance without a replica. It passes each lease on unchanged.
// docs/design/clients.md says which calls may be repeated.
type forwardingService struct {
	node   *Node
	caller *link.Caller
}

// Open refuses the call itself, because a voter of d59d7776 would open the session.
func (s forwardingService) Open(_ context.Context, owner string, ttl time.Duration) (string, time.Duration, error) {
	return "", 0, lockservice.UnnumberedOpenError(owner, ttl)
}

func (s forwardingService) OpenNumbered(ctx context.Context, owner string, ttl time.Duration) (string, time.Duration, error) {
	r, err := s.forward(ctx, forward.RetryAfterFailure, forward.ServiceRequest{Op: forward.OpOpenNumbered, Owner: owner, TTL: ttl})
	return r.Session, r.Lease, err
}

func (s forwardingService) Renew(ctx context.Context, id string) (time.Duration, []link.Claim, error) {
	r, err := s.forward(ctx, forward.RetryHedged, forward.ServiceRequest{Op: forward.OpRenew, Session: id})
	return r.Lease, r.Lost, err
}

func (s forwardingService) Close(ctx context.Context, id string) error {
	_, err := s.forward(ctx, forward.RetryAfterFailure, forward.ServiceRequest{Op: forward.OpClose, Session: id})
	return err
}

func (s forwardingService) AcquireClaim(ctx context.Context, id string, c link.Claim, wait time.Duration, options []session.AcquireOption) (link.Grant, error) {
	args, err := s.node.manager.CheckAcquire(ctx, []string{c.Name}, options)
	if err != nil {
		return link.Grant{}, err
	}
	o := &args.Options
	r, err := s.forward(ctx, forward.RetryAfterFailure, forward.ServiceRequest{
		Op: forward.OpAcquire, Session: id, Claim: c, Wait: wait,
		Mode: o.Mode, Permits: o.Permits, Limit: o.Limit, MaxQueue: o.MaxQueue, Delay: o.Delay, Value: o.Value,
	})
	return r.Grant, err
}

func (s forwardingService) ReleaseClaim(ctx context.Context, id string, c link.Claim, token fencing.Token) error {
	if err := check.ContextAndName(ctx, c.Name); err != nil {
		return err
	}
	_, err := s.forward(ctx, forward.RetryNever, forward.ServiceRequest{Op: forward.OpRelease, Session: id, Claim: c, Token: token})
	return err
}

// Page reads through the instance's own client, as Describe and Watch do.
func (s forwardingService) Page(ctx context.Context, prefix, after string) ([]locktype.LockInfo, error) {
	return lockservice.Page(ctx, s.node.reader, prefix, after)
}

func (s forwardingService) forward(ctx context.Context, retry forward.Retry, request forward.ServiceRequest) (r forward.ServiceResponse, err error) {
	response, err := s.node.forwarder.Forward(ctx, retry, request.Encoder(s.caller, s.node.manager.LeaseClock))
	if err != nil && ctx.Err() != nil {
		return r, s.node.manager.NoResponseError(ctx.Err())
	} else if err != nil {
		return r, err
	}
	return forward.DecodeResponse(response)
}
