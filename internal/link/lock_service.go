package link

import (
	"context"
	"errors"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
)

// Hosting is the interface through which a replica hosts (opens and manages) sessions on behalf of RPC callers. It is
// the backend of the lock service, the RPC API for clients in other languages. A session is identified by a secret ID,
// and each call may go to a different replica. Errors are those of the root package.
//
// A returned lease is how long the caller may use its locks, measured from before it sent the request.
type Hosting interface {
	// Open asks for a session without numbers, which is refused. Its error shows the request for a numbered one.
	Open(ctx context.Context, owner string, ttl time.Duration) (id string, lease time.Duration, err error)
	KeepAlive(ctx context.Context, id string) (lease time.Duration, err error)
	Close(ctx context.Context, id string) error
	// Acquire renews a hold of a session without numbers, which an earlier release has opened. options is a []quorumlock.AcquireOption.
	Acquire(ctx context.Context, id, name string, wait time.Duration, options any) (Grant, error)
	// Release releases the hold with the given token. If token is 0, it ends any hold or wait of the session on name.
	Release(ctx context.Context, id, name string, token fencing.Token) error
	// Page returns the next page of locks with the prefix, starting after the given name, as a []quorumlock.LockInfo.
	// The last page is empty.
	Page(ctx context.Context, prefix, after string) (locks any, err error)
}

// A Grant is the result of an acquire by a lock-service session. It describes the granted lock or, if the acquire
// failed, tells whether the request is still waiting. Its field names are JSON keys on the wire.
type Grant struct {
	Token fencing.Token
	Slots []int         // for a semaphore, the indexes of the granted permits, which the API calls slots
	Lease time.Duration // how long the caller may use the lock

	Waiting bool // the lock is not granted yet, and the request stays in the queue
}

// HostSessions returns the Hosting that serves a caller's sessions through the replica of node, a *quorumlock.Node. The
// root package sets it.
var HostSessions func(node any, caller *Caller) Hosting

// NumberedHosting extends Hosting with sessions whose caller numbers each claim (lock request), so that late duplicates
// are harmless. Such a session is called a numbered session. For any other session, Claim.Number is 0.
type NumberedHosting interface {
	Hosting
	OpenNumbered(ctx context.Context, owner string, ttl time.Duration) (id string, lease time.Duration, err error)
	// Renew is like KeepAlive, but also returns the holds of a numbered session that were revoked by force. It reports
	// each hold until the caller acknowledges the loss by releasing it.
	Renew(ctx context.Context, id string) (lease time.Duration, lost []Claim, err error)
	// AcquireClaim waits up to wait for the lock. If it fails because the lock is held, Grant.Waiting tells whether the
	// claim is still queued.
	AcquireClaim(ctx context.Context, id string, c Claim, wait time.Duration, options any) (Grant, error)
	ReleaseClaim(ctx context.Context, id string, c Claim, token fencing.Token) error
}

// A Claim identifies a hold or a wait of a lock-service session by lock name and caller-assigned number. Its field names
// are JSON keys on the wire.
type Claim struct {
	Name   string
	Number uint64
}

// ErrClaimEnded is returned by an acquire whose claim number can no longer be used.
var ErrClaimEnded = errors.New("quorumlock: the claim with this number has ended or is for another lock, or 1,024 higher numbers have been used since: use the next number")

// HostNumbered is like HostSessions, but supports numbered sessions. The root package sets it.
var HostNumbered func(node any, caller *Caller) NumberedHosting

// WithQuorum derives a context that is also canceled once the replica of node knows that it has no quorum, with a cause
// that matches quorumlock.ErrNoQuorum. If the replica already knows that, the returned context is already canceled. An
// election does not cancel it. The root package sets WithQuorum.
var WithQuorum func(ctx context.Context, node any) (context.Context, context.CancelFunc)
