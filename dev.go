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

// Dev returns the options for a single-replica cluster on a developer's machine. Open(Dev()) needs no other setup. The
// replica listens on a free loopback port, and its Dir is a temporary directory that Close and Shutdown remove. You may
// change the options before calling Open. A Dir that you set is not removed. ElectionTimeout is 100 ms, which allows
// shorter session TTLs than the default.
//
// Its fencing tokens grow from one run to the next, but are far below those of any other cluster. So a store that
// production has written rejects them, and production is not disturbed.
//
// Do not use Dev in production: each process would form its own cluster, with its own locks. The replica logs a warning
// about this. [The tutorial] shows how to run several instances.
//
// [The tutorial]: https://github.com/quorumlock/quorumlock/blob/main/docs/FIRST-HOUR.md
func Dev() Options {
	address, dir := "127.0.0.1:0", filepath.Join(os.TempDir(), "quorumlock-"+rand.Text())
	if l, err := net.Listen("tcp", address); err == nil { // on failure, Open rejects port 0
		address = l.Addr().String()
		_ = l.Close()
	}
	return Options{
		ReplicaID: 1, Address: address, Members: map[uint64]string{1: address}, Dir: dir,
		ElectionTimeout: limits.MinElectionTimeout, // a single replica never waits for a peer
		overrides: node.Overrides{
			TokenLag: limits.DevTokenLag,
			OpenEngine: func(c replica.Config, m []raft.StateMachine, ev raft.Events) (raft.Host, raft.Identity, error) {
				host, id, err := replica.Open(c, m, ev)
				if err != nil {
					return nil, id, errors.Join(err, os.RemoveAll(dir))
				}
				return tempDirHost{host, dir}, id, nil
			},
		},
	}
}

// A tempDirHost is a raft.Host that removes its directory on Close.
type tempDirHost struct {
	raft.Host
	dir string
}

func (h tempDirHost) Close() error { return errors.Join(h.Host.Close(), os.RemoveAll(h.dir)) }
