package link

import (
	"context"
	"errors"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
)

// Hosting has a replica speak for processes that do not run this library. A session is known by a secret id, and
// each call may come to another replica. Errors are those of the root package.
//
// A lease is a span that its caller counts from before it sent the request.
type Hosting interface {
	Open(ctx context.Context, owner string, ttl time.Duration) (id string, lease time.Duration, err error)
	KeepAlive(ctx context.Context, id string) (lease time.Duration, err error)
	Close(ctx context.Context, id string) error
	// Acquire waits for so long. Its options are a []quorumlock.AcquireOption.
	Acquire(ctx context.Context, id, name string, wait time.Duration, options any) (Grant, error)
	// Release ends the hold that has the token; for 0, whatever the session has on the name, a wait too.
	Release(ctx context.Context, id, name string, token fencing.Token) error
	// Page returns the locks of a list after a name, a []quorumlock.LockInfo. The last page is empty.
	Page(ctx context.Context, prefix, after string) (locks any, err error)
}

// A Grant is a lock that a hosted session holds.
type Grant struct {
	Token fencing.Token
	Slots []int
	Lease time.Duration

	Waiting bool // it is not granted yet, and keeps its place
}

// HostSessions returns what serves the hosted sessions of a caller through the replica of node, a *quorumlock.Node. As Open.
var HostSessions func(node any, caller *Caller) Hosting

// NumberedHosting is Hosting with sessions whose callers number their claims. In the calls of any other session, number is 0.
type NumberedHosting interface {
	Hosting
	OpenNumbered(ctx context.Context, owner string, ttl time.Duration) (id string, lease time.Duration, err error)
	// Renew is KeepAlive, and returns the holds of a numbered session that were forced out and not released yet.
	Renew(ctx context.Context, id string) (lease time.Duration, lost []Claim, err error)
	// AcquireClaim is Acquire. With the error of a held lock, the grant says whether the claim still waits.
	AcquireClaim(ctx context.Context, id string, c Claim, wait time.Duration, options any) (Grant, error)
	ReleaseClaim(ctx context.Context, id string, c Claim, token fencing.Token) error
}

// A Claim is a hold or a wait of a hosted session, as its caller names it.
type Claim struct {
	Name   string
	Number uint64
}

// ErrClaimEnded is the error of an Acquire whose number was used before.
var ErrClaimEnded = errors.New("quorumlock: its claim has ended or is on another name, or 1,024 later numbers have overtaken it: use the next number")

// HostNumbered is HostSessions with numbered sessions.
var HostNumbered func(node any, caller *Caller) NumberedHosting

// WithQuorum returns a context that also ends once the replica of node knows that it has no quorum, with a cause that matches
// quorumlock.ErrNoQuorum. It has ended already if the replica knows that now. An election does not end it. As Open.
var WithQuorum func(ctx context.Context, node any) (context.Context, context.CancelFunc)
