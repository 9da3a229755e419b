package replica

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4"

	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// The replica requests all snapshots, since the engine would count only entries and would keep none for a follower that is
// catching up: see docs/design/storage.md.
const (
	// defaultSnapshotEntries lie between two snapshots, unless one is due by bytes earlier.
	defaultSnapshotEntries = 100_000
	// bytesPerEntry turns Config.SnapshotEntries into the bytes between two snapshots: 64 MB by default.
	bytesPerEntry = 640
	// maxShares is into how many shares at most the groups divide these bytes.
	maxShares = 16
	// logToSnapshotRatio is how many times the size of the last snapshot the log grows before the next is due.
	logToSnapshotRatio = 4
	// checksPerShare is how often the log is measured while it grows by a group's share.
	checksPerShare = 64
	// silentFollowerTimeouts is for how many election timeouts a silent follower keeps entries in the log.
	silentFollowerTimeouts = 10

	snapshotTimeout = time.Minute // of the request; the snapshot goes on
)

// A logGrowth follows what a group applies, and wakes Replica.compactLoop now and then.
type logGrowth struct {
	snapshotBytes   int64  // bytes between two snapshots of a small state
	snapshotEntries uint64 // between two snapshots, at most
	wake            chan struct{}

	uncheckedBytes int64  // bytes; guarded by fsm.mu
	checkedIndex   uint64 // index; guarded by fsm.mu
	applied        atomic.Uint64
	needsCheck     atomic.Bool
}

// snapshotBytes returns the bytes between two snapshots of one group.
func snapshotBytes(cfg Config, shard uint64) int64 {
	bytes := cmp.Or(cfg.SnapshotEntries, defaultSnapshotEntries) * bytesPerEntry / uint64(min(cfg.Groups, maxShares))
	return int64(staggered(bytes, cfg.ReplicaID, shard))
}

// snapshotEntries returns the entries between two snapshots of one group.
func snapshotEntries(cfg Config, shard uint64) uint64 {
	return staggered(cmp.Or(cfg.SnapshotEntries, defaultSnapshotEntries), cfg.ReplicaID, shard)
}

// staggered adds up to 15 % to an interval, so that not all replicas write their snapshots at once.
func staggered(interval, replica, shard uint64) uint64 {
	return interval + (replica+5*(shard-1))%16*(interval/100)
}

// add notes that the entries up to index were applied.
func (g *logGrowth) add(index uint64, bytes int) {
	g.applied.Store(index)
	if g.uncheckedBytes += int64(bytes); g.uncheckedBytes >= g.snapshotBytes/checksPerShare || index > g.checkedIndex+g.snapshotEntries/checksPerShare {
		g.uncheckedBytes, g.checkedIndex = 0, index
		g.needsCheck.Store(true)
		proc.Signal(g.wake)
	}
}

// compactLoop requests the snapshots that are due, one at a time.
func (r *Replica) compactLoop() {
	for {
		select {
		case <-r.logGrew:
		case <-r.closing:
			return
		}
		for _, s := range r.shards {
			if s.fsm.growth.needsCheck.Swap(false) {
				s.snapshotIfDue()
			}
		}
	}
}

// snapshotIfDue ignores errors. A request that the engine declines, as it does during another
// snapshot, is repeated when the log has grown further; a failing disk stops the engine itself.
func (s *shard) snapshotIfDue() {
	r, log := s.r, s.r.transport.log
	newest, _ := log.GetSnapshot(s.id, r.id)
	applied := s.fsm.growth.applied.Load()
	limit := max(s.fsm.growth.snapshotBytes, logToSnapshotRatio*int64(newest.FileSize))
	recent := applied - min(applied, s.fsm.growth.snapshotEntries/5)
	followers := r.transport.progress.restoring(s.id, recent)
	switch {
	case log.Size(s.id, r.id, newest.Index, applied) >= limit:
		followers, recent = r.transport.progress.positions(s.id), 0
	case applied <= newest.Index+s.fsm.growth.snapshotEntries:
		return
	}
	tail := max(log.Tail(s.id, r.id, applied, limit/4), recent)
	if state, err := r.host.RequestSnapshot(s.id, s.retention(applied, tail, limit, followers), snapshotTimeout); err == nil {
		_ = r.awaitResult(context.Background(), state)
	}
}

// retention says which entries stay behind a snapshot: those after tail, for followers that lag. A
// leader keeps up to three times limit for followers at these positions, which would otherwise need
// the next snapshot as soon as they have received this one.
func (s *shard) retention(applied, tail uint64, limit int64, followers map[uint64]uint64) dragonboat.SnapshotOption {
	r, log := s.r, s.r.transport.log
	needed := tail
	if leader, _ := s.Leader(); leader == r.id {
		oldest := log.Tail(s.id, r.id, applied, 3*limit)
		for follower, index := range followers {
			if ago := r.peers.Heard(follower); index >= oldest && ago >= 0 && ago < silentFollowerTimeouts*r.electionTimeout {
				needed = min(needed, index)
			}
		}
	}
	if needed < tail {
		return dragonboat.SnapshotOption{OverrideCompactionOverhead: true, CompactionIndex: max(needed, 1)} // 0 would keep nothing
	}
	// A count, since the snapshot also covers what is queued to be applied: in a replay that is much.
	return dragonboat.SnapshotOption{OverrideCompactionOverhead: true, CompactionOverhead: applied - tail}
}

// dropCompactedEntries removes the entries that the snapshot of the last life covers. The engine never reads
// them after a start, and an earlier release may have kept hundreds of megabytes of them.
func (s *shard) dropCompactedEntries(snapshot uint64) error {
	log := s.r.transport.log
	if err := log.RemoveEntriesTo(s.id, s.r.id, snapshot); err != nil {
		return err
	}
	_, err := log.CompactEntriesTo(s.id, s.r.id, snapshot)
	return err
}
