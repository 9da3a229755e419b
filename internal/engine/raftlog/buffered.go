package raftlog

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
)

// A cacheID is a digest of the result of Factory.CacheID, short enough for a file name. Zero means that there is none.
type cacheID uint64

var errOtherCache = errors.New("the log was not synced, and its file system has had an error or was mounted again, so it may have lost records")

// ErrWriteback marks the error of a background sync. Unlike a failed write, it may concern acknowledged records.
var ErrWriteback = errors.New("saved records may not have reached the disk")

// isBuffered reports whether the Store saves records without waiting for a sync.
func (s *Store) isBuffered() bool { return s.cacheID != 0 }

// WasWrittenBuffered reports whether the log on disk is a buffered one. It also works after OpenReadOnly.
func (s *Store) WasWrittenBuffered() bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.activeSegment().buffered
}

func (s *Store) presentCacheID() cacheID {
	if s.nameCache == nil {
		return 0
	}
	name := s.nameCache()
	if name == "" {
		return 0
	}
	sum := sha256.Sum256([]byte(name))
	return cacheID(binary.BigEndian.Uint64(sum[:]) | 1)
}

// resumeBuffering returns an error unless the watermark of a buffered log is certain to cover every saved record. Replay
// then compares the log with that watermark.
//
// Call it after the directory was listed. In the other order, a rename could be undone after the check.
func (s *Store) resumeBuffering() error {
	if s.watermark.cacheID == 0 {
		return fmt.Errorf("%w: the log was not synced, and its watermark (reached-*) is missing", errDamaged)
	}
	if s.watermark.cacheID != s.presentCacheID() {
		return errOtherCache
	}
	s.cacheID = s.watermark.cacheID
	return nil
}
