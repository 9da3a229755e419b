package node

import (
	"context"
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockservice"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/locktype"
)

// errLeaseWithheld matches ErrNoQuorum, which makes a remote caller try another address.
var errLeaseWithheld = fmt.Errorf("%w: the replica was paused, isolated or stopped during the call", errs.ErrNoQuorum)

// A guardedService is the lock service of a hosted replica, for both direct and forwarded calls. It withholds a lease if
// the replica may no longer serve when the call ends. A lease includes the time that its call took, so it could outlast
// the grace period of a cluster that has replaced this one.
type guardedService struct {
	service  lockservice.Hosting // not embedded, so that a new method cannot bypass the guard
	mayServe func() bool
}

// guard must run after the lease was computed. A later pause only uses the lease up.
func (s guardedService) guard(lease time.Duration, err error) (time.Duration, error) {
	if err == nil && !s.mayServe() {
		return 0, errLeaseWithheld
	}
	return lease, err
}

func (s guardedService) Open(ctx context.Context, owner string, ttl time.Duration) (string, time.Duration, error) {
	id, lease, err := s.service.Open(ctx, owner, ttl)
	lease, err = s.guard(lease, err)
	return id, lease, err
}

func (s guardedService) OpenNumbered(ctx context.Context, owner string, ttl time.Duration) (string, time.Duration, error) {
	id, lease, err := s.service.OpenNumbered(ctx, owner, ttl)
	lease, err = s.guard(lease, err)
	return id, lease, err
}

func (s guardedService) Renew(ctx context.Context, id string) (time.Duration, []link.Claim, error) {
	lease, lost, err := s.service.Renew(ctx, id)
	lease, err = s.guard(lease, err)
	return lease, lost, err
}

func (s guardedService) AcquireClaim(ctx context.Context, id string, c link.Claim, wait time.Duration, options []session.AcquireOption) (link.Grant, error) {
	grant, err := s.service.AcquireClaim(ctx, id, c, wait, options)
	if _, err := s.guard(grant.Lease, err); err != nil {
		return link.Grant{Waiting: grant.Waiting}, err
	}
	return grant, nil
}

// The remaining calls return no lease.

func (s guardedService) Close(ctx context.Context, id string) error {
	return s.service.Close(ctx, id)
}

func (s guardedService) ReleaseClaim(ctx context.Context, id string, c link.Claim, token fencing.Token) error {
	return s.service.ReleaseClaim(ctx, id, c, token)
}

func (s guardedService) Page(ctx context.Context, prefix, after string) ([]locktype.LockInfo, error) {
	return s.service.Page(ctx, prefix, after)
}
