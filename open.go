package quorumlock

import (
	"crypto/rand"
	"errors"
	"net"
	"os"
	"path/filepath"

	"github.com/quorumlock/quorumlock/internal/raft"
	"github.com/quorumlock/quorumlock/internal/replica"
)

// Open starts this replica and returns at once. Calls on the node wait until the cluster
// has a majority; Ready waits for that alone.
//
// Open returns an error matching ErrOptions, listing every fault, before it touches
// anything; ErrDirectory, ErrMembers, ErrGroups, ErrWiped or ErrRemoved if Dir does not fit
// this replica; ErrBackup, ErrFormat or the file system's error if Restore cannot be read;
// or the network's error if Listen cannot be bound.
func Open(opts Options) (*Node, error) {
	opts, err := opts.complete()
	if err != nil {
		return nil, err
	}
	if opts.start != nil {
		return openNode(opts, opts.start)
	}
	return openNode(opts, openEngine)
}

// Dev returns the options of a cluster of one replica on a developer's machine: Open(Dev()) needs nothing else. The replica
// listens on a free port of loopback, and its Dir is a temporary directory, which Close and Shutdown remove. Set other
// options, or another Dir that is kept, before you call Open.
//
// It is not for production, where each process would have a cluster, and so locks, of its own. docs/FIRST-HOUR.md leads
// from one replica to five.
func Dev() Options {
	address, dir := "127.0.0.1:0", filepath.Join(os.TempDir(), "quorumlock-"+rand.Text())
	if l, err := net.Listen("tcp", address); err == nil { // else Open refuses port 0
		address = l.Addr().String()
		_ = l.Close()
	}
	return Options{
		ReplicaID: 1, Address: address, Members: map[uint64]string{1: address}, Dir: dir,
		ElectionTimeout: minElectionTimeout, // it elects itself, so nothing can be late
		start: func(o Options, m []raft.StateMachine, ev raft.Events) (raft.Host, raft.Identity, error) {
			host, id, err := openEngine(o, m, ev)
			if err != nil {
				return nil, id, errors.Join(err, os.RemoveAll(dir))
			}
			return temporary{host, dir}, id, nil
		},
	}
}

// A temporary host removes its directory when it ends.
type temporary struct {
	raft.Host
	dir string
}

func (t temporary) Close() error { return errors.Join(t.Host.Close(), os.RemoveAll(t.dir)) }

// openEngine starts the replica that o describes.
func openEngine(o Options, m []raft.StateMachine, ev raft.Events) (raft.Host, raft.Identity, error) {
	return replica.Open(o.config(), m, ev)
}

// config is what the replica needs of the options.
func (o *Options) config() replica.Config {
	cfg := replica.Config{
		Cluster:         o.Cluster,
		ReplicaID:       o.ReplicaID,
		Address:         o.Address,
		Listen:          o.Listen,
		Members:         o.Members,
		Join:            o.Join,
		NonVoting:       o.NonVoting,
		Contacts:        o.Contacts,
		Zone:            o.Zone,
		Host:            o.Host,
		Dir:             o.Dir,
		Groups:          o.Groups,
		ElectionTimeout: o.ElectionTimeout,
		Logger:          o.Logger,
		OnFatal:         o.OnFatal,
		Level:           o.level,
		SnapshotEntries: o.snapshots,
		Certificates:    o.certificates,
		Restore:         o.Restore,
		RestoreErr:      o.backupErr,
		Faults:          o.faults,
		Hardware:        o.hardware,
	}
	if o.backup != nil {
		cfg.Backup = o.backup.info.Sum
	}
	return cfg
}

// An opener makes the engine for the state machines of so many groups: openEngine,
// or a simulated one in tests.
type opener func(o Options, m []raft.StateMachine, ev raft.Events) (raft.Host, raft.Identity, error)
