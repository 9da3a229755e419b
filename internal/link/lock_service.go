package link

import (
	"context"
	"errors"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
)

// Hosting is the backend of the lock service, which serves clients in other languages: a replica manages their sessions
// for them. A session is identified by a secret ID, and each call may go to a different replica. Errors are those of
// the root package.
//
// A returned lease is how long the caller may use its locks, measured from before it sent the request.
type Hosting interface {
	Open(ctx context.Context, owner string, ttl time.Duration) (id string, lease time.Duration, err error)
	KeepAlive(ctx context.Context, id string) (lease time.Duration, err error)
	Close(ctx context.Context, id string) error
	// Acquire waits up to wait for the lock. options is a []quorumlock.AcquireOption.
	Acquire(ctx context.Context, id, name string, wait time.Duration, options any) (Grant, error)
	// Release releases the hold with the given token. If token is 0, it ends any hold or wait of the session on name.
	Release(ctx context.Context, id, name string, token fencing.Token) error
	// Page returns the next page of locks with the prefix, starting after the given name, as a []quorumlock.LockInfo.
	// The last page is empty.
	Page(ctx context.Context, prefix, after string) (locks any, err error)
}

// A Grant describes a lock that a lock-service session holds. Its field names are JSON keys on the wire.
type Grant struct {
	Token fencing.Token
	Slots []int         // permit indexes, if the lock is a semaphore
	Lease time.Duration // how long the caller may use the lock

	Waiting bool // the lock is not granted yet, and the request stays in the queue
}

// HostSessions returns the Hosting that serves a caller's sessions through the replica of node, a *quorumlock.Node. The
// root package sets it.
var HostSessions func(node any, caller *Caller) Hosting

// NumberedHosting extends Hosting with numbered sessions, whose callers number each claim (lock request) so that late
// duplicates are harmless. For any other session, Claim.Number is 0.
type NumberedHosting interface {
	Hosting
	OpenNumbered(ctx context.Context, owner string, ttl time.Duration) (id string, lease time.Duration, err error)
	// Renew is like KeepAlive, but also returns the holds of a numbered session that were released by force and that
	// the caller has not released yet.
	Renew(ctx context.Context, id string) (lease time.Duration, lost []Claim, err error)
	// AcquireClaim is like Acquire. If it fails because the lock is held, Grant.Waiting tells whether the claim is
	// still queued.
	AcquireClaim(ctx context.Context, id string, c Claim, wait time.Duration, options any) (Grant, error)
	ReleaseClaim(ctx context.Context, id string, c Claim, token fencing.Token) error
}

// A Claim identifies a hold or a wait of a lock-service session by lock name and caller-assigned number.
type Claim struct {
	Name   string
	Number uint64
}

// ErrClaimEnded is returned by an acquire whose claim number was already used.
var ErrClaimEnded = errors.New("quorumlock: its claim has ended or is on another name, or 1,024 later numbers have overtaken it: use the next number")

// HostNumbered is like HostSessions, but supports numbered sessions. The root package sets it.
var HostNumbered func(node any, caller *Caller) NumberedHosting

// WithQuorum derives a context that is also canceled once the replica of node knows that it has no quorum, with a cause
// that matches quorumlock.ErrNoQuorum. If the replica already knows that, the context is canceled on return. An
// election does not cancel it. The root package sets WithQuorum.
var WithQuorum func(ctx context.Context, node any) (context.Context, context.CancelFunc)
