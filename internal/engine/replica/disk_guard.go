package replica

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/lni/dragonboat/v4/statemachine"

	"github.com/quorumlock/quorumlock/internal/engine/writelock"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// A diskGuard confines a disk failure to a disposable replica. Dragonboat would panic in one of its own goroutines, so
// guardedLog and guardedFS pass their errors to the guard instead. It cuts the replica off, and only then do they give
// dragonboat a result with which it can run until Close. See "A disposable replica" in docs/design/engine.md.
type diskGuard struct {
	r *Replica

	started atomic.Bool   // all shards have started; until then, dragonboat returns most errors to Open
	failed  atomic.Bool   // set only after Raft messages are blocked
	stopped chan struct{} // closed by Close, once nothing can leave the replica and all shards have stopped

	snapshotSizes sync.Map // by a group's snapshot directory, the size of the file that it has saved last
}

// fail ends the replica's part in its cluster.
func (g *diskGuard) fail(err error) {
	g.r.failPermanently(fmt.Errorf("%w: %w", errs.ErrDirectory, err))
	g.failed.Store(true)
}

// try runs op unless the disk has failed, and reports whether op has succeeded.
func (g *diskGuard) try(op func() error) bool {
	if g.failed.Load() {
		return false
	}
	err := op()
	if err != nil {
		g.fail(err)
	}
	return err == nil
}

// hasFailed reports whether the disk has failed. g may be nil.
func (g *diskGuard) hasFailed() bool { return g != nil && g.failed.Load() }

// hasDroppedWrites reports whether dragonboat may take entries for durable that are not. g may be nil.
func (g *diskGuard) hasDroppedWrites() bool { return g.hasFailed() && proc.IsClosed(g.stopped) }

// observe fails the replica if err is a disk failure, and returns err. If g is nil, it only returns err.
func (g *diskGuard) observe(err error) error {
	isTemporary := outOfDescriptors(err) || errors.Is(err, writelock.ErrBusy)
	if g != nil && err != nil && !isTemporary {
		g.fail(err)
	}
	return err
}

// abortRecovery returns the error that makes dragonboat give up loading a snapshot. It stops the shards first, because
// a running one would go on to the entries after the snapshot, and panic at the gap.
func (g *diskGuard) abortRecovery() error {
	g.stopShards()
	return statemachine.ErrSnapshotStopped
}

func (g *diskGuard) stopShards() {
	for _, s := range g.r.shards {
		_ = g.r.host.StopShard(s.id) // it fails only if the shard is not running
	}
}

// release lets a failed write of the log return, so that dragonboat can be closed.
func (g *diskGuard) release() {
	g.stopShards()
	close(g.stopped)
}
