package discovery

import (
	"context"
	"encoding/json"
	"io"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/cluster/backup"
	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/cluster/members"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/engine/replica"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/locktype"
)

// A Replica is the node that runs a hosted replica.
type Replica interface {
	RaftState() report.RaftState
	// Status leaves out the warnings about health and CPU starvation, which the instance's own node adds.
	Status() (locktype.Status, health.Report)
	// LowestSlotToken returns the value for report.Summary.SlotToken.
	LowestSlotToken() fencing.Token
	// Voters returns the health of each voter.
	Voters() []locktype.ReplicaHealth
	// ClientNumbers returns the numbers of the clients, by their keys.
	ClientNumbers() map[string]uint64
	Roster() *members.Roster
	// SetNewcomers names the members that should get no duties. It must not block.
	SetNewcomers(ids []uint64)

	// Serve serves a client's link until it ends.
	Serve(ctx context.Context, caller *link.Caller, s link.Stream) error
	// Call carries out a call that an instance has forwarded.
	Call(ctx context.Context, call json.RawMessage, out io.Writer) error

	// Drain hands over the fast-tier slots and the leadership. The replica keeps voting.
	Drain(ctx context.Context) error
	// Hurry makes Drain stop spacing out the reconnects of clients. It must not block.
	Hurry()
	// Stopped returns a channel that is closed when the replica has failed or is closed. Err then says why.
	Stopped() <-chan struct{}
	Err() error
	Close() error
}

// A ReplicaConfig describes a replica to host.
type ReplicaConfig struct {
	Engine     replica.Config
	Restore    *backup.Restoration // set for the founder
	ClaimsFrom int64               // see protocol.Welcome

	// MayServe reports whether the replica may hand out a lease at this moment.
	MayServe func() bool
	// GuardLink wraps the replica's end of a link, so that it fails while the replica may not serve.
	GuardLink func(link.Stream) link.Stream
	// Links ends when the replica must stop serving clients.
	Links context.Context
}
