package node

import (
	"context"
	"time"

	"github.com/quorumlock/quorumlock/internal/link"
)

// A guardedService withholds a grant if the instance was paused or isolated during the call. A waiting call renews its
// session, so its lease could outlast the grace period of another cluster.
type guardedService struct {
	link.NumberedHosting
	mayServe func() bool
}

func (s guardedService) Acquire(ctx context.Context, id, name string, wait time.Duration, options any) (link.Grant, error) {
	return s.check(s.NumberedHosting.Acquire(ctx, id, name, wait, options))
}

func (s guardedService) AcquireClaim(ctx context.Context, id string, c link.Claim, wait time.Duration, options any) (link.Grant, error) {
	return s.check(s.NumberedHosting.AcquireClaim(ctx, id, c, wait, options))
}

func (s guardedService) check(grant link.Grant, err error) (link.Grant, error) {
	if err == nil && !s.mayServe() {
		return link.Grant{}, errHostsNoReplica
	}
	return grant, err
}
