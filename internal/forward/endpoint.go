package forward

import (
	"context"
	"encoding/json"
	"io"

	"github.com/quorumlock/quorumlock/internal/discovery/timing"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// An Endpoint sends and serves the forwarded calls of one instance.
type Endpoint struct {
	Env    *proc.Env     // Env.Changed must be notified when the leader changes
	Times  *timing.Times // they only pace the attempts, so no lease depends on them
	Router Router
	Host   Host
}

// A Router knows where an instance's calls can go. Its methods must not call this package.
type Router interface {
	Leader() Leader
	Voters() Voters
	// NextToDial picks one of the addresses, of which there is at least one. The caller then dials it.
	NextToDial(addresses []string) string
	// Dial opens a stream to the instance at address.
	Dial(ctx context.Context, address string) (*peer.Stream, error)
	// NameOf returns the name that errors use for the instance at address.
	NameOf(address string) string
}

// A Leader is what an instance knows of its cluster's leader at one moment.
type Leader struct {
	Address    string // "" unless the cluster has run, and the instance is in contact with its leader
	IsSelf     bool   // Address is the instance's own
	WaitReason string // why there is no Address
}

// Voters is a snapshot of the cluster that an instance follows. All fields must be read at the same moment. Otherwise a
// stream to one cluster could get the lifetime of the next cluster.
type Voters struct {
	HasRun    bool // the cluster has granted locks; if not, only WaitReason is set
	ClusterID string
	Lifetime  context.Context // ends when the instance gives the cluster up
	Addresses []string        // sorted; without the instance's own address while it hosts no replica

	IsSilent   bool   // no replica has reported a quorum for so long that the cluster counts as unreachable
	WaitReason string // set if the cluster has not run, or is silent
}

// A Host has the replica that serves the calls which reach an instance.
type Host interface {
	// Replica returns the hosted replica, or nil if none has started.
	Replica() *HostedReplica
	// MayServe is false while the instance is isolated, and from the first moment after a long pause.
	MayServe() bool
}

// A HostedReplica is the replica inside an instance.
type HostedReplica struct {
	ClusterID string
	Lifetime  context.Context // ends when the replica must stop
	Serving   context.Context // ends when the replica must begin no more calls, at the latest with Lifetime

	// Call carries out a call, and writes its output to out.
	Call func(ctx context.Context, call json.RawMessage, out io.Writer) error
}

// mayBeginCall is the check before every call. The instance may serve again once it has given r up, so r is checked last.
func (e *Endpoint) mayBeginCall(r *HostedReplica) bool {
	return e.Host.MayServe() && r.Serving.Err() == nil
}
