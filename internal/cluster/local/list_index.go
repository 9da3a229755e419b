package local

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/locktype"
)

// The table of locks is ordered by hash. This file has the sorted indexes that lists share, so
// that a page costs no scan of the table. The argument is in docs/design/queues.md.

const (
	// IndexLife is how long an index is kept after the last list of its prefix.
	IndexLife = 30 * time.Second
	// MaxIndexes is how many prefixes have an index of their own. Beyond that, one of all names replaces them.
	MaxIndexes = 32
	// IndexSlack is by how many names an index may exceed twice its proper size before it is rebuilt.
	IndexSlack = 4096
)

// errIndexOutdated says that an index cannot be brought up to date, and a new one is needed.
var errIndexOutdated = errors.New("quorumlock: index of names is outdated")

// A listIndex has the names with a prefix, of all groups, in order. Every such name that is in
// use is in names or in a tracker. Names that are free again stay until a list passes them.
type listIndex struct {
	local    *State
	prefix   string
	trackers []*lockfsm.Tracker // by group

	// guarded by listIndexes.mu
	readers int
	used    time.Duration // when its own prefix was last listed, as Env.Age counts

	turn  chan struct{} // a mutex whose wait ctx can end; guards all below
	scan  *nameScan     // nil once it is built
	base  int           // how many names it was built with
	names nameSet
}

// read describes those of the next ListChunk names from start on that are in use. It returns
// the start of the next chunk, or "" at the end. With refresh, the index first catches up with
// the state.
func (x *listIndex) read(ctx context.Context, prefix, start string, refresh bool) (infos []locktype.LockInfo, next string, err error) {
	select {
	case x.turn <- struct{}{}:
		defer func() { <-x.turn }()
	case <-ctx.Done():
		return nil, "", ctx.Err()
	}
	if x.scan != nil {
		refresh = x.scan.pages > 0 // a scan that is all this list's own is recent enough
		err = x.build(ctx)
	}
	if err == nil && refresh {
		err = x.refresh()
	}
	if err != nil {
		return nil, "", err
	}
	names := x.names.from(start, ListChunk)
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
			x.names.remove(name) // a tracker has it if it is taken again
		}
	}
	return infos, next, nil
}

// successor returns the least string that is greater than name.
func successor(name string) string { return name + "\x00" }

// build scans the table. The trackers run already, so no name slips between the two. If ctx ends, the
// next list resumes the scan: callers with a short deadline would otherwise never get a page.
func (x *listIndex) build(ctx context.Context) error {
	names, err := x.scan.finish(ctx, x.local, x.prefix)
	if err == nil {
		x.scan, x.base, x.names = nil, len(names), newNameSet(names)
	}
	return err
}

// refresh adds the names that came into use since the last time, and still are.
func (x *listIndex) refresh() error {
	locks := 0
	for i, g := range x.local.Groups {
		names, inUse, ok := g.Machine.Drain(x.trackers[i])
		locks += inUse
		if !ok {
			return errIndexOutdated
		}
		for chunk := range slices.Chunk(names, ListChunk) {
			g.Machine.View(func(state lockfsm.View) {
				chunk = slices.DeleteFunc(chunk, func(name string) bool { return !state.InUse(name) })
			})
			for _, name := range chunk {
				x.names.add(name)
			}
		}
	}
	if x.names.len > 2*min(x.base, locks)+IndexSlack { // free names that no list passes must not pile up
		return errIndexOutdated
	}
	return nil
}

// listIndexes are the indexes of a node. No prefix begins with another, so no name is in two
// of them. The zero value has none.
type listIndexes struct {
	mu       sync.Mutex // taken before the state machine's lock
	all      []*listIndex
	expiring bool // expireLoop runs
}

// acquire returns an index that covers a prefix. It does not expire before release is called.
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
	x := &listIndex{local: ls, prefix: strings.Clone(prefix), readers: 1, used: ls.Age(), turn: make(chan struct{}, 1), scan: new(nameScan)}
	for _, g := range ls.Groups {
		x.trackers = append(x.trackers, g.Machine.Track(x.prefix))
	}
	s.all = append(s.all, x)
	if !s.expiring {
		s.expiring = ls.Go(func() { s.expireLoop(ls) })
	}
	return x
}

// release ends a read of a prefix. A longer prefix than the index's own does not keep it: a
// program that polls a few locks would hold on to the names of all.
func (s *listIndexes) release(x *listIndex, prefix string, outdated bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	x.readers--
	if prefix == x.prefix {
		x.used = x.local.Age()
	}
	if outdated {
		s.dropLocked(func(other *listIndex) bool { return other == x })
	}
}

// dropLocked forgets some indexes. Reads that are under way in them finish undisturbed.
func (s *listIndexes) dropLocked(which func(*listIndex) bool) {
	s.all = slices.DeleteFunc(s.all, func(x *listIndex) bool {
		if !which(x) {
			return false
		}
		for i, g := range x.local.Groups {
			g.Machine.Untrack(x.trackers[i])
		}
		return true
	})
}

// expireLoop drops the indexes that nobody uses, until there is none.
func (s *listIndexes) expireLoop(ls *State) {
	for more := true; more; {
		closed := !ls.Sleep(IndexLife / 3)
		s.mu.Lock()
		s.dropLocked(func(x *listIndex) bool { return closed || x.readers == 0 && ls.Age()-x.used >= IndexLife })
		more = len(s.all) > 0
		s.expiring = more
		s.mu.Unlock()
	}
}
