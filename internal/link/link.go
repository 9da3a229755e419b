// Package link is the road by which package remote, which is a module of its own, brings clients and
// replicas together. It is no part of the public API.
package link

import "context"

// A Stream carries frames between a client and a replica, whole and in order. One call of Send and one
// of Receive may be under way at once. What Receive returns belongs to the caller.
type Stream interface {
	Send(frame []byte) error
	Receive() ([]byte, error)
	Close() // ends the calls that are under way
}

// Dial connects to a replica, each time to another one if it can.
type Dial func(ctx context.Context) (Stream, error)

// An Identity is what a client has that can be resumed.
type Identity struct {
	Secret  []byte // of the length of a SHA-256 sum
	Release func() // called once the client has ended; may be nil

	// Cluster is what Remember was given last, by this process or a former one. Both may be nil.
	Cluster  []byte
	Remember func(cluster []byte) error
}

// A Route says how a client finds its cluster. Only Dial is required.
type Route struct {
	Dial Dial
	// DialSlot is Dial for links to slots of the fast tier. It keeps its own turn, so that Dial skips no address.
	DialSlot Dial
	// Addresses returns in how many calls Dial tries every address.
	Addresses func() int
	Cluster   string // the name that the cluster must have; "" for any
	Identity  *Identity
}

// Connect is Open with a Route.
var Connect func(ctx context.Context, options any, r Route) (node any, err error)

// Open opens a client: a *quorumlock.Node without a replica. Of options, a *quorumlock.Options, only what
// concerns this process counts. Without an identity, nobody can resume it. It returns once a replica has answered. The root package sets the function.
var Open func(ctx context.Context, options any, id *Identity, dial Dial) (node any, err error)

// Serve serves a client over a stream through the replica of node, a *quorumlock.Node, and returns why it
// ended. As Open.
var Serve func(ctx context.Context, node any, c *Caller, s Stream) error

// CheckQuotas returns what is wrong with a []quorumlock.Quota. As Serve.
var CheckQuotas func(quotas any) error

// Cluster returns the name of node's cluster. As Serve.
var Cluster func(node any) string
