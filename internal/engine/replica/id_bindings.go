package replica

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
)

// bindDiskIDs enforces ID bindings from the log. When it returns, they are durable, and peers with a different disk ID
// are disconnected.
func (r *Replica) bindDiskIDs(bindings map[uint64][16]byte) error {
	all := make(map[uint64]peer.DiskID, len(bindings))
	for id, diskID := range bindings {
		all[id] = diskID
	}
	replaced, err := r.registry.store.Bind(r.id, all)
	retry := backoff.Exponential{Min: minDescriptorBackoff, Max: maxDescriptorBackoff}
	for outOfDescriptors(err) {
		delay := retry.Next()
		r.logger.Warn("waiting for a file descriptor to record the ID bindings from the log", "err", err, "pause", delay)
		if !r.awaitTimer(context.Background(), time.After(delay)) {
			r.transport.raftDisabled.Store(true) // no message may pass without the bindings
			return nil
		}
		replaced, err = r.registry.store.Bind(r.id, all)
	}
	switch {
	case errors.Is(err, peer.ErrBindingConflict):
		r.failPermanently(fmt.Errorf("%w: %w: the cluster was bootstrapped twice, by two majorities of initial members that could not reach each other, "+
			"while two processes ran under one id. Keep the replicas of one side, and empty the directories of the other", errs.ErrMembers, err))
		return nil
	case err != nil && r.guard != nil:
		r.guard.fail(err)
		return nil
	case errors.Is(err, fs.ErrNotExist): // same message as in retryFS
		return fmt.Errorf("%w: %s was removed or unmounted while it was in use: %w", errs.ErrDirectory, r.dir.EngineDir(), err)
	case err != nil:
		return fmt.Errorf("%w: %w", errs.ErrDirectory, err)
	}
	if len(replaced) > 0 {
		r.logger.Warn("disconnecting a process that uses a replica's ID with the wrong directory; this replica needs no action, "+
			"but stop that process if it still runs", "replicas", sortedIDs(replaced))
		r.peers.Disconnect(replaced)
		// Evict dials each of these peers once more, only to tell the peer that its replica ID is bound to another
		// disk.
		r.goUnlessClosed(func() { r.peers.Evict(replaced) })
	}
	if bindingErr := r.checkOwnDiskID(); bindingErr != nil {
		r.failPermanently(bindingErr)
	}
	return nil
}

// checkOwnDiskID returns an error if the log binds this replica's ID to a different disk ID.
func (r *Replica) checkOwnDiskID() error {
	if r.registry.store.AllowsDisk(r.id, r.self.DiskID) {
		return nil
	}
	return r.lostStateError(&peer.Rejection{Code: peer.CodeWrongOrStaleDisk, By: r.id, Text: fmt.Sprintf(
		"the Raft log binds this replica id to disk ID %s, but %s has disk ID %s", r.registry.store.Bindings()[r.id], r.dir.Path(), r.self.DiskID)})
}

// failPermanently blocks all of this replica's Raft messages and reports err, through Events.OnFailure or, during
// startup, as the error of Open.
func (r *Replica) failPermanently(err error) {
	r.transport.raftDisabled.Store(true)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.failure != nil || r.closed {
		return
	}
	if r.failure = err; r.running {
		r.workers.Go(func() { r.reportFailure(err) }) // asynchronous, because the state machine is blocked on failPermanently
	}
}

func (r *Replica) reportFailure(err error) {
	if r.events.OnFailure != nil {
		r.events.OnFailure(err)
	}
}

// goUnlessClosed runs f in a goroutine that Close waits for. It does nothing if the replica is closed.
func (r *Replica) goUnlessClosed(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.closed {
		r.workers.Go(f)
	}
}

// A voterCache caches the voters of all groups. It is consulted for replicas that have no ID binding yet.
type voterCache struct {
	mu          sync.Mutex
	voters      map[uint64]bool
	refreshedAt time.Time
}

// mayExchangeMessages reports whether Raft messages may pass between this replica and the peer with the given IDs. Once
// the log contains bindings, a joining replica is blocked until its own binding is applied. Two directories might claim
// its ID, and the log binds only one. Dragonboat keeps a non-voter's replication progress when it is promoted, so
// acknowledgments from the other directory would later count toward a quorum. Existing voters are exempt, since they
// are needed to commit any binding.
func (r *Replica) mayExchangeMessages(replica uint64, diskID peer.DiskID) bool {
	bindings := r.registry.store.Bindings()
	if s, ok := bindings[replica]; ok {
		return s == diskID
	}
	// Before the first binding, a replica is allowed unless it was seen with two disk IDs (HasConflict).
	return len(bindings) == 0 && !r.registry.store.HasConflict(replica) || r.dir.InitialMembers()[replica] != "" || r.isVoter(replica)
}

// isVoter reports whether a replica votes in any shard (Raft group). A miss refreshes the cache, at most once per tick.
func (r *Replica) isVoter(replica uint64) bool {
	cache := &r.voterCache
	cache.mu.Lock()
	defer cache.mu.Unlock()
	if !cache.voters[replica] && time.Since(cache.refreshedAt) > r.tick {
		cache.voters, cache.refreshedAt = make(map[uint64]bool), time.Now()
		for _, s := range r.shards {
			for id := range s.Members() { // only voters
				cache.voters[id] = true
			}
		}
	}
	return cache.voters[replica]
}
