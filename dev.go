package quorumlock

import (
	"crypto/rand"
	"errors"
	"net"
	"os"
	"path/filepath"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/engine/replica"
	"github.com/quorumlock/quorumlock/internal/node"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
)

// Dev returns the options of a cluster of one replica on a developer's machine: Open(Dev()) needs nothing else. The replica
// listens on a free port of loopback, and its Dir is a temporary directory, which Close and Shutdown remove. Set other
// options, or another Dir that is kept, before you call Open. ElectionTimeout is 100 ms, so a session may have a shorter TTL
// than the default allows.
//
// It is not for production, where each process would have a cluster, and so locks, of its own. With a Logger, the
// replica warns of that. docs/FIRST-HOUR.md leads from one replica to five.
func Dev() Options {
	address, dir := "127.0.0.1:0", filepath.Join(os.TempDir(), "quorumlock-"+rand.Text())
	if l, err := net.Listen("tcp", address); err == nil { // else Open refuses port 0
		address = l.Addr().String()
		_ = l.Close()
	}
	return Options{
		ReplicaID: 1, Address: address, Members: map[uint64]string{1: address}, Dir: dir,
		ElectionTimeout: limits.MinElectionTimeout, // it elects itself, so nothing can be late
		overrides: node.Overrides{OpenEngine: func(c replica.Config, m []raft.StateMachine, ev raft.Events) (raft.Host, raft.Identity, error) {
			host, id, err := replica.Open(c, m, ev)
			if err != nil {
				return nil, id, errors.Join(err, os.RemoveAll(dir))
			}
			return tempDirHost{host, dir}, id, nil
		}},
	}
}

// A tempDirHost host removes its directory when it ends.
type tempDirHost struct {
	raft.Host
	dir string
}

func (h tempDirHost) Close() error { return errors.Join(h.Host.Close(), os.RemoveAll(h.dir)) }
