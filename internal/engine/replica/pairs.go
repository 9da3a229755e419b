package replica

import (
	"errors"
	"fmt"
	"io/fs"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
)

// pair makes pairs of the log count: they are on disk, and whoever has another storage is
// talked to no more, when it returns.
func (r *Replica) pair(pairs map[uint64][16]byte) error {
	all := make(map[uint64]peer.Storage, len(pairs))
	for id, storage := range pairs {
		all[id] = storage
	}
	overruled, err := r.where.book.Pair(r.id, all)
	retry := backoff.Exponential{Min: minDescriptorPause, Max: maxDescriptorPause}
	for outOfDescriptors(err) {
		pause := retry.Next()
		r.logger.Warn("waiting for a file descriptor to record the storages that the log names", "err", err, "pause", pause)
		select {
		case <-time.After(pause):
			overruled, err = r.where.book.Pair(r.id, all)
		case <-r.closing: // nothing is sent or heard any more, so that nothing counts before the pairs do
			r.carrier.isolated.Store(true)
			return nil
		}
	}
	switch {
	case errors.Is(err, peer.ErrParted):
		r.useless(r.partedError(err))
		return nil
	case errors.Is(err, fs.ErrNotExist): // as engineFiles says it
		return fmt.Errorf("%w: %s was removed or unmounted while it was in use: %w", ErrDirectory, r.dir.file(engineName), err)
	case err != nil:
		return fmt.Errorf("%w: %w", ErrDirectory, err)
	}
	if len(overruled) > 0 {
		r.logger.Warn("recorded storages replaced by those that the log names", "replicas", ids(overruled))
		r.peers.Cut(overruled)
		r.background(func() { r.peers.Dismiss(overruled) })
	}
	if own := r.pairedWith(); own != nil {
		r.useless(own)
	}
	return nil
}

// pairedWith returns why this replica cannot take part, if its id belongs to another storage.
func (r *Replica) pairedWith() error {
	if r.where.book.Owns(r.id, r.self.Storage) {
		return nil
	}
	return r.wipedError(&peer.Refusal{Code: peer.CodeWiped, By: r.id, Text: fmt.Sprintf(
		"by the log this id belongs to storage %s, and %s is storage %s", r.where.book.Pairs()[r.id], r.dir.path, r.self.Storage)})
}

func (r *Replica) partedError(err error) error {
	return fmt.Errorf("%w: %w: the cluster was bootstrapped twice, by two majorities of initial members that could not reach each other, "+
		"while two processes ran under one id. Keep the replicas of one side, and empty the directories of the other", ErrMembers, err)
}

// useless isolates this replica permanently, and reports why: now, or as the error of its start.
func (r *Replica) useless(err error) {
	r.carrier.isolated.Store(true)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.wiped || r.closed {
		return
	}
	r.wiped, r.fate = true, err
	if tell := r.events.Refused; r.running {
		r.following.Go(func() { // the state machine waits for this call
			r.logger.Error("this replica has failed", "err", err)
			tell(err)
		})
	}
}

// background does something that the state machine must not wait for.
func (r *Replica) background(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.closed {
		r.following.Go(f)
	}
}

// Storages are those with which this replica has met others itself, its own included, and those
// that the log names for replicas that were not removed.
func (r *Replica) Storages() (seen, paired map[uint64][16]byte) {
	seen, paired = make(map[uint64][16]byte), make(map[uint64][16]byte)
	for id, s := range r.where.book.Seen() {
		seen[id] = s
	}
	for id, s := range r.where.book.Pairs() {
		if !r.where.book.Removed(id) {
			paired[id] = s
		}
	}
	seen[r.id] = r.self.Storage
	return seen, paired
}

// An electorate remembers who votes, for as long as that is not in pairs.
type electorate struct {
	mu     sync.Mutex
	voters map[uint64]bool
	asked  time.Time
}

// talks tells whether messages of the engine pass between this replica and a storage of
// another. Once the log names storages, who joins hears and says nothing before the log names
// its own: what the engine notes of a replica that has no vote yet, it keeps when that is
// given one. Who had a vote before is needed for the log to name anyone.
func (r *Replica) talks(replica uint64, storage peer.Storage) bool {
	pairs := r.where.book.Pairs()
	if s, ok := pairs[replica]; ok {
		return s == storage
	}
	return len(pairs) == 0 && !r.where.book.Disputed(replica) || r.dir.marker.InitialMembers[replica] != "" || r.hasVote(replica)
}

func (r *Replica) hasVote(replica uint64) bool {
	e := &r.electorate
	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.voters[replica] && time.Since(e.asked) > r.tick {
		e.voters, e.asked = make(map[uint64]bool), time.Now()
		for _, s := range r.shards {
			for id := range s.Members() {
				e.voters[id] = true
			}
		}
	}
	return e.voters[replica]
}
