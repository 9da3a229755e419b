package lockservice

import (
	"context"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/locktype"
)

// Hosting is one caller's view of the lock service, in which a replica hosts (opens and manages) sessions on its callers'
// behalf. A session is identified by a secret ID, and each call may go to a different replica. Errors are those of the root
// package.
//
// The caller numbers each claim (lock request), so that late duplicates are harmless. Claim.Number is 0 only in a session
// that d59d7776 has opened without numbers.
//
// A returned lease is how long the caller may use its locks, measured from before it sent the request.
type Hosting interface {
	// Open asks for a session without numbers, which is refused. Its error shows the request for a numbered one.
	Open(ctx context.Context, owner string, ttl time.Duration) (id string, lease time.Duration, err error)
	OpenNumbered(ctx context.Context, owner string, ttl time.Duration) (id string, lease time.Duration, err error)
	// Renew also returns the holds that were revoked by force. It reports each until the caller acknowledges the loss by
	// releasing it.
	Renew(ctx context.Context, id string) (lease time.Duration, lost []link.Claim, err error)
	Close(ctx context.Context, id string) error
	// AcquireClaim waits up to wait for the lock. If it fails because the lock is held, Grant.Waiting tells whether the
	// claim is still queued.
	AcquireClaim(ctx context.Context, id string, c link.Claim, wait time.Duration, options []session.AcquireOption) (link.Grant, error)
	// ReleaseClaim releases the hold with the given token. If token is 0, it ends the claim whether it holds or waits.
	ReleaseClaim(ctx context.Context, id string, c link.Claim, token fencing.Token) error
	// Page returns the next page of locks with the prefix, starting after the given name. The last page is empty.
	Page(ctx context.Context, prefix, after string) ([]locktype.LockInfo, error)
}
