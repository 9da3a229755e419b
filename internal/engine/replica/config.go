package replica

import (
	"fmt"
	"io"
	"log/slog"
	"net"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
)

// A Config says which replica to run. It is complete and checked: its fields are those of
// quorumlock.Options with the same names, and no default is filled in.
type Config struct {
	Cluster         string
	ReplicaID       uint64
	Address, Listen string
	Members         map[uint64]string // the initial members; empty for a replica that joins
	Peers           []string          // in the order of hostport.Compare; ReplicaID is 0 until the directory has one
	Join, NonVoting bool
	Contacts        map[uint64]string
	Zone, Host, Dir string
	Groups          int
	ElectionTimeout time.Duration
	Logger          *slog.Logger // must not block
	OnFatal         func(error)
	Level           byte   // the highest feature level that this process speaks
	SnapshotEntries uint64 // between two snapshots, and so their bytes: see bytesPerEntry; 0 for the default

	// Allowance returns what a timeout needs in addition if what it bounds waits so many times for a processor. It may be nil.
	Allowance func(waits int) time.Duration

	// OnListen is given each listener, so that it can be closed while its owner waits for the disk. It may be nil.
	OnListen func(io.Closer)

	// Paced reports whether an entry is of a proposer that pauses between its proposals under load. It may be nil.
	Paced func(entry []byte) bool

	// Certificates are nil for connections without TLS.
	Certificates *peer.Certificates

	// Restore is the path of the backup from which the cluster is bootstrapped, or "". Backup is
	// its sum, unless RestoreErr says why it could not be read.
	Restore, Backup string
	RestoreErr      error

	Platform
}

func (c *Config) listen() (l net.Listener, err error) {
	defer func() {
		if err == nil && c.OnListen != nil {
			c.OnListen(l)
		}
	}()
	if c.NetListen != nil {
		return c.NetListen(c.Listen)
	}
	return net.Listen("tcp", c.Listen)
}

func listenError(cfg Config, err error) error {
	return fmt.Errorf("quorumlock: cannot listen at %q (Options.Listen, by default Address): %w", cfg.Listen, err)
}

func (c *Config) network() peer.Network { return peer.Network{Dial: c.Dial, Lookup: c.Lookup} }
