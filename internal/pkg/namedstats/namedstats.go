// Package namedstats keeps statistics by name, for as long as each name is in use.
package namedstats

import (
	"iter"
	"sync"
)

// A Table holds the statistics of a node's jobs, elections or spreads. Each becomes a series of metrics, so it lasts
// only while it is retained. The zero value is empty.
type Table[T any] struct {
	mu      sync.Mutex
	entries map[string]*statsEntry[T]
}

type statsEntry[T any] struct {
	stats T
	refs  int // of Retain and Keep
	users int // of Retain
}

// Retain keeps the statistics of a name until release is called.
func (s *Table[T]) Retain(name string) (release func()) { return s.retain(name, 1) }

// Keep is Retain for a job that has ended, and so does not count for IsShared.
func (s *Table[T]) Keep(name string) (release func()) { return s.retain(name, 0) }

func (s *Table[T]) retain(name string, users int) (release func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.entryLocked(name)
	e.refs++
	e.users += users
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		e.users -= users
		e.refs--
		if e.refs == 0 {
			delete(s.entries, name)
		}
	}
}

// IsShared reports whether a name is retained more than once.
func (s *Table[T]) IsShared(name string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.entries[name] != nil && s.entries[name].users > 1
}

// Get returns the statistics of a name, or the zero value.
func (s *Table[T]) Get(name string) (stats T) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e := s.entries[name]; e != nil {
		stats = e.stats
	}
	return stats
}

// Values iterates over the statistics of all names. The loop's body must not call s.
func (s *Table[T]) Values() iter.Seq[T] {
	return func(yield func(T) bool) {
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, e := range s.entries {
			if !yield(e.stats) {
				return
			}
		}
	}
}

// maxUnretained bounds the names that nothing releases.
const maxUnretained = 1000

// Update changes the statistics of a name. It adds an unknown name for good, or uses the empty name if there are too many.
func (s *Table[T]) Update(name string, update func(*T)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.entries[name] == nil && len(s.entries) >= maxUnretained {
		name = ""
	}
	update(&s.entryLocked(name).stats)
}

func (s *Table[T]) entryLocked(name string) *statsEntry[T] {
	if s.entries == nil {
		s.entries = make(map[string]*statsEntry[T])
	}
	if s.entries[name] == nil {
		s.entries[name] = new(statsEntry[T])
	}
	return s.entries[name]
}

// Snapshot returns a copy of all statistics, or nil if there are none.
func (s *Table[T]) Snapshot() map[string]T {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.entries) == 0 {
		return nil
	}
	all := make(map[string]T, len(s.entries))
	for name, e := range s.entries {
		all[name] = e.stats
	}
	return all
}
