// Package lab is the road by which package locktest opens replicas on hardware that it
// has under its control. It is no part of the public API: in production a replica runs
// on the machine's own network, disk and clock.
package lab

import (
	"context"
	"net"
	"net/netip"
	"time"

	"github.com/lni/vfs"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// Hardware is what a replica touches of the world outside its process.
type Hardware struct {
	Listen func(address string) (net.Listener, error)
	Dial   func(ctx context.Context, address string) (net.Conn, error) // see peer.Network
	Lookup func(ctx context.Context, host string) ([]netip.Addr, error)
	Faults *peer.Faults // what becomes of messages; nil for nothing

	Disk vfs.FS // where the log is kept
	// Clock returns what the clock by which the replica judges its own leases shows when
	// the machine's shows something.
	Clock func(machine time.Duration) time.Duration

	// Closing is called when nothing leaves the replica any more, neither to a peer nor
	// to a caller, and before its engine is closed: what is not on the disk now was
	// promised to nobody.
	Closing func()
}

// Install has the replica that options describe run on h. options is a
// *quorumlock.Options; that package, which imports this one, sets the function.
var Install func(options any, h *Hardware)

// InstallEngine has the replica that options describe run on an engine of the test's own, and
// judge its leases by a clock of the test's own. As Install.
var InstallEngine func(options any, start StartEngine, clock func() time.Duration)

// StartEngine makes the engines of a replica's groups, whose state machines these are. level is
// the highest feature level that the replica speaks.
type StartEngine func(replica uint64, zone string, level byte, machines []raft.StateMachine, ev raft.Events) (raft.Host, raft.Identity)

// Tune has the replica that options describe speak no more than a feature level, and make a
// snapshot after so many entries, or bytes in proportion; 0 stands for what it does by itself. As Install.
var Tune func(options any, level byte, snapshotEntries uint64)

// Seed has the node that options describe draw its random pauses from a seeded source. As Install.
var Seed func(options any, seed uint64)

// Insides are what a node has that nobody but a test asks for.
type Insides struct {
	Idle   bool // nothing that its callers asked for is under way
	Groups []State
}

// State is the state of a group as a node has applied it.
type State struct {
	Applied uint64 // index of the last entry
	Bytes   string // a snapshot
}

// Look returns the insides of a *quorumlock.Node.
var Look func(node any) Insides
