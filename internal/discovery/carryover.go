package discovery

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/backup"
	"github.com/quorumlock/quorumlock/internal/engine/datadir"
)

// A Client has the hooks by which a founding or a restart reaches the program's locks. They must not call the Instance.
type Client struct {
	// OnClusterAbandoned ends the program's sessions.
	OnClusterAbandoned func()
	// Holds returns the IDs that this process has had, and by how long the guarantees of its former holds outlast a grace
	// period that begins now. It may be nil.
	Holds func(grace time.Duration) (processes []string, holds backup.Holds)
	// Keys returns the keys by which the cluster knows this process's client, and those of its predecessors whose holds
	// have not ended yet. Its own comes last. They are no secret. It may be nil.
	Keys func() []string
	// OnRestart ends the holds of the clients with these keys, whose processes are proven gone. It does not block, and
	// may be nil.
	OnRestart func(keys []string)
}

// restorationLocked merges the carryovers of all instances that have accepted a founding.
func (in *Instance) restorationLocked(carryovers []*backup.Carryover) *backup.Restoration {
	in.carryover.Merge(carryovers...)
	return in.carryover.Restoration(in.MaxLevel, in.cfg.Grace, in.Clock.Now())
}

// collectCarryover completes rule 4 of a founding: it erases the record, and waits until the hosted replica has stopped.
// It then returns what this instance has of earlier clusters. grace is that of the new cluster, and askedAt is for eraseRecord.
func (in *Instance) collectCarryover(ctx context.Context, grace, askedAt time.Duration) (*backup.Carryover, error) {
	err := in.eraseRecord(askedAt)
	// The next process must know the old members and the founder, even if this process crashes right after it accepts.
	_ = in.writeRecord() // recordLoop reports an error
	if err != nil {
		return nil, err
	}
	c := new(backup.Carryover)
	// A replica has the directory to itself until it has stopped. So this call is the wait that rule 4 demands.
	err = in.dir.Use(ctx, func(path string) error {
		if datadir.StoredID(path) == 0 {
			return nil
		}
		if err := c.AddDirectory(path, grace, in.Discovery.MinGrace()); err != nil { // no guarantee depends on it
			in.Log.Warn("the new cluster does not take over the state of the former replica", "err", err)
		}
		return nil
	})
	in.mu.Lock()
	defer in.mu.Unlock()
	c.Merge(&in.carryover)
	c.Token = max(c.Token, in.state.Observed.TokenBound(in.Uptime()))
	var processes []string
	var own backup.Holds
	if holds := in.cfg.Client.Holds; holds != nil {
		processes, own = holds(grace)
	}
	c.SetOwnHolds(processes, own)
	return c, err
}

// readBackup reads Options.Restore, if it is set, for a cluster that is founded before this instance has seen one run.
func (in *Instance) readBackup() error {
	path := in.cfg.Engine.Restore
	if path == "" {
		return nil
	}
	f, err := os.Open(path)
	if err != nil {
		return fmt.Errorf("quorumlock: backup cannot be read: %w", err)
	}
	defer func() { _ = f.Close() }()
	if err := in.carryover.AddBackup(f, min(in.cfg.Grace, in.Discovery.MinGrace()), in.Discovery.MinGrace()); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}
