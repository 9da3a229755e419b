package local

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/nameset"
	"github.com/quorumlock/quorumlock/locktype"
)

// The lock table is ordered by hash. This file implements sorted name indexes that concurrent ListAfter calls share, so
// that a chunk of results does not cost a scan of the table. See docs/design/queues.md.

const (
	// IndexTTL is how long an index is kept after the last ListAfter call for its prefix.
	IndexTTL = 30 * time.Second
	// MaxIndexes limits the number of indexes. Beyond the limit, a single index of all names replaces them.
	MaxIndexes = 32
	// IndexSlack spares small indexes frequent rebuilds. An index is rebuilt when it has more than 2n+IndexSlack names,
	// where n is the smaller of its initial size and the number of locks in use.
	IndexSlack = 4096
)

// errIndexOutdated means that an index cannot be refreshed and must be rebuilt.
var errIndexOutdated = errors.New("quorumlock: index of names is outdated")

// A listIndex is a sorted index of the lock names with one prefix, across all groups. Every such name that is in use is
// either in names or in a tracker, which records newly used names. Freed names stay until a read comes across them.
type listIndex struct {
	local    *State
	prefix   string
	trackers []*lockfsm.Tracker // by group

	// guarded by listIndexes.mu
	readers  int
	lastUsed time.Duration // process uptime at the last read of exactly this prefix

	sem        chan struct{} // cancelable mutex; guards the fields below
	scan       *nameScan     // initial scan; nil once the index is built
	initialLen int           // number of names that the initial scan found
	names      nameset.Set
}

// read takes up to ListChunk names, beginning at start, and describes those that are in use. It returns the start of
// the next chunk, or "" at the end. If refresh is set, the index first catches up with the state. If the index is not
// built yet, read builds it and ignores the refresh argument.
func (x *listIndex) read(ctx context.Context, prefix, start string, refresh bool) (infos []locktype.LockInfo, next string, err error) {
	select {
	case x.sem <- struct{}{}:
		defer func() { <-x.sem }()
	case <-ctx.Done():
		return nil, "", ctx.Err()
	}
	if x.scan != nil {
		// A scan that starts now is up to date. Only a scan that an earlier call began needs a refresh.
		refresh = x.scan.pagesRead > 0
		err = x.build(ctx)
	}
	if err == nil && refresh {
		err = x.refresh()
	}
	if err != nil {
		return nil, "", err
	}
	names := x.names.RangeFrom(start, ListChunk)
	names = slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, prefix) })
	if len(names) == ListChunk {
		next = successor(names[ListChunk-1])
	}
	infos = x.local.describeChunk(names)
	rest := infos
	for _, name := range names {
		if len(rest) > 0 && rest[0].Name == name {
			rest = rest[1:]
		} else {
			x.names.Remove(name) // a tracker records the name if it is used again
		}
	}
	return infos, next, nil
}

// successor returns the least string that is greater than name.
func successor(name string) string { return name + "\x00" }

// build scans the table. The trackers are already running, so no name is missed. If ctx is done, the next read resumes
// the scan; otherwise callers with a short deadline would never get a result.
func (x *listIndex) build(ctx context.Context) error {
	names, err := x.scan.finish(ctx, x.local, x.prefix)
	if err == nil {
		x.scan, x.initialLen, x.names = nil, len(names), nameset.New(names)
	}
	return err
}

// refresh adds the names that have come into use since the last refresh and are still in use.
func (x *listIndex) refresh() error {
	totalLocks := 0
	for i, g := range x.local.Groups {
		// Drain empties the tracker. It also returns the number of locks in use, and whether the tracker recorded every
		// name.
		names, groupLocks, complete := g.Machine.Drain(x.trackers[i])
		totalLocks += groupLocks
		if !complete {
			return errIndexOutdated
		}
		for chunk := range slices.Chunk(names, ListChunk) {
			g.Machine.View(func(state lockfsm.View) {
				chunk = slices.DeleteFunc(chunk, func(name string) bool { return !state.InUse(name) })
			})
			for _, name := range chunk {
				x.names.Add(name)
			}
		}
	}
	if x.names.Len() > 2*min(x.initialLen, totalLocks)+IndexSlack { // freed names that no read visits must not accumulate
		return errIndexOutdated
	}
	return nil
}

// listIndexes is a node's set of indexes. No index's prefix starts with another's, so no name is in two indexes. The
// zero value is an empty set.
type listIndexes struct {
	mu       sync.Mutex // acquired before the state machine's lock
	all      []*listIndex
	expiring bool // whether expireLoop is running
}

// acquire returns an index that covers a prefix. IndexTTL does not apply to the index until release is called. The
// index may still be dropped for another reason, which does not affect a read in progress.
func (s *listIndexes) acquire(ls *State, prefix string) *listIndex {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.IndexFunc(s.all, func(x *listIndex) bool { return strings.HasPrefix(prefix, x.prefix) })
	if i >= 0 {
		s.all[i].readers++
		return s.all[i]
	}
	if len(s.all) == MaxIndexes {
		prefix = ""
	}
	s.dropLocked(func(x *listIndex) bool { return strings.HasPrefix(x.prefix, prefix) })
	x := &listIndex{local: ls, prefix: strings.Clone(prefix), readers: 1, lastUsed: ls.Uptime(), sem: make(chan struct{}, 1), scan: new(nameScan)}
	for _, g := range ls.Groups {
		x.trackers = append(x.trackers, g.Machine.Track(x.prefix))
	}
	s.all = append(s.all, x)
	if !s.expiring {
		s.expiring = ls.Go(func() { s.expireLoop(ls) })
	}
	return x
}

// release ends a read of prefix. It drops the index if outdated is set. Only a read of the index's own prefix extends
// its lifetime. An index also serves longer prefixes, so a program that polls a few locks would otherwise keep an index
// of all names in memory forever.
func (s *listIndexes) release(x *listIndex, prefix string, outdated bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	x.readers--
	if prefix == x.prefix {
		x.lastUsed = x.local.Uptime()
	}
	if outdated {
		s.dropLocked(func(other *listIndex) bool { return other == x })
	}
}

// dropLocked removes the matching indexes. Reads in progress are not affected. The caller must hold s.mu.
func (s *listIndexes) dropLocked(match func(*listIndex) bool) {
	s.all = slices.DeleteFunc(s.all, func(x *listIndex) bool {
		if !match(x) {
			return false
		}
		for i, g := range x.local.Groups {
			g.Machine.Untrack(x.trackers[i])
		}
		return true
	})
}

// expireLoop drops unused indexes, and returns when no index is left.
func (s *listIndexes) expireLoop(ls *State) {
	for more := true; more; {
		closed := !ls.Sleep(IndexTTL / 3)
		s.mu.Lock()
		s.dropLocked(func(x *listIndex) bool { return closed || x.readers == 0 && ls.Uptime()-x.lastUsed >= IndexTTL })
		more = len(s.all) > 0
		s.expiring = more
		s.mu.Unlock()
	}
}
