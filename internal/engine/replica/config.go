package replica

import (
	"fmt"
	"io"
	"log/slog"
	"net"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/datadir"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// A Config describes the replica to run. Its fields match those of quorumlock.Options with the same names. The caller
// must have validated them and filled in the defaults.
type Config struct {
	// With raft.WithDiscover the replica is disposable: a disk failure goes to raft.Events.OnFailure instead of stopping the
	// process. The caller must then close the replica. Dir is left as after a crash at the failed operation.
	Deployment raft.Deployment

	Cluster         string
	ReplicaID       uint64
	Address, Listen string
	Members         map[uint64]string // the initial members; empty for a replica that joins
	Peers           []string          // addresses without IDs, sorted by hostport.Compare; if set, ReplicaID is 0 until Dir stores one
	Join, NonVoting bool
	StaysListed     bool              // only for the instance that hosts the replica
	Contacts        map[uint64]string // current addresses of other members, such as those that a joining replica dials
	Zone, Host, Dir string
	Groups          int
	ElectionTimeout time.Duration
	Logger          *slog.Logger // must not block
	OnFatal         func(error)
	Level           byte   // highest feature level (version of the log format) that this process supports
	SnapshotEntries uint64 // entries between two snapshots (see also bytesPerEntry); 0 for the default

	// DiskID is the disk ID for an empty directory, if the log has already bound one to ReplicaID. Zero means a random one.
	DiskID peer.DiskID
	// RememberedIDs, if not 0, limits what is passed on about removed replicas to that many of the latest IDs: their
	// removals in a snapshot, and their bindings in gossip. It may be set only if something else prevents the reuse of an ID.
	RememberedIDs int

	// SchedulingSlack returns the time to add to the timeout of an operation, to allow for CPU starvation. wakeups is
	// the number of goroutine wakeups on the operation's path, each of which may wait for a CPU. It may be nil.
	SchedulingSlack func(wakeups int) time.Duration

	// Schedule times the replica's polls and keepalives, so that the caller's can coincide with them. It may be nil.
	Schedule *raft.Schedule

	// OnListen is called with each new listener, so that the caller can close it while the replica is blocked on the
	// disk. It may be nil.
	OnListen func(io.Closer)

	// OnlyAcquires reports whether a log entry does nothing but request locks. While a lock is contended, the leader lets
	// such an entry wait briefly for the holder's release, to replicate both together. It may be nil.
	OnlyAcquires func(entry []byte) bool

	// Auth has the credentials for connections with peers.
	Auth peer.Auth

	// Restore is the path of the backup file from which the cluster is bootstrapped, or "".
	Restore string
	// BackupChecksum is the checksum of that file. RestoreErr is set instead if the file could not be read.
	BackupChecksum string
	RestoreErr     error

	Platform
}

// Bind opens the listener at c.Listen. Its error names the option.
func (c *Config) Bind() (l net.Listener, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("quorumlock: cannot listen at %q (Options.Listen, by default Address): %w", c.Listen, err)
		} else if c.OnListen != nil {
			c.OnListen(l)
		}
	}()
	if c.NetListen != nil {
		return c.NetListen(c.Listen)
	}
	return net.Listen("tcp", c.Listen)
}

// Network returns the network on which the replica dials.
func (c *Config) Network() peer.Network { return peer.Network{Dial: c.Dial, Lookup: c.Lookup} }

// CacheID names the page cache that holds Dir, or returns "" if the log must be synced. See raftlog.Factory.
func (c *Config) CacheID() string {
	if c.BootID == "" || c.MountID == nil {
		return ""
	}
	mount := c.MountID(c.Dir)
	if mount == "" {
		return ""
	}
	return c.BootID + " " + mount
}

func (c *Config) dirConfig() datadir.Config {
	return datadir.Config{
		Deployment: c.Deployment, Dir: c.Dir, Cluster: c.Cluster, Host: c.Host, ReplicaID: c.ReplicaID, DiskID: c.DiskID,
		Members: c.Members, Join: c.Join, Groups: c.Groups, Restore: c.Restore, BackupChecksum: c.BackupChecksum, RestoreErr: c.RestoreErr,
	}
}
