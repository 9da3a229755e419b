package local

import (
	"context"
	"iter"
	"slices"
	"strings"

	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
)

// ListChunk is how many locks ListAfter reads at a time.
const ListChunk = 100

// ListAfter yields, in name order, the locks in use whose names have the prefix and sort after the given name. A lock
// is in use if it is held, is waited for, or has a lock delay (it stays blocked for a while after its holder was lost).
// It reads the names from a shared sorted index (see listIndex).
func (ls *State) ListAfter(ctx context.Context, prefix, after string) iter.Seq2[locktype.LockInfo, error] {
	return func(yield func(locktype.LockInfo, error) bool) {
		if err := ls.barrierUnlessStaleAllowed(ctx); err != nil {
			yield(locktype.LockInfo{}, err)
			return
		}
		if len(prefix) > wire.MaxName { // no name can match, and an index would retain the oversized prefix
			return
		}
		// An index has one tracker per Raft group, which records newly used names. A refresh adds those names to the
		// index. lastRefreshed identifies the index that this call last refreshed. It points to that index's first
		// tracker, because a pointer to the index itself would keep all its names in memory.
		var lastRefreshed *lockfsm.Tracker
		for start := max(prefix, successor(after)); start != ""; { // a successor is never "", which marks the end
			if ls.Ctx.Err() != nil {
				yield(locktype.LockInfo{}, ls.Err())
				return
			}
			if ctx.Err() != nil {
				yield(locktype.LockInfo{}, ctx.Err())
				return
			}
			// Refresh each index only once. Otherwise this call might chase new names forever.
			index := ls.indexes.acquire(ls, prefix)
			needsRefresh := index.trackers[0] != lastRefreshed
			infos, next, err := index.read(ctx, prefix, start, needsRefresh)
			discardIndex := err == errIndexOutdated
			ls.indexes.release(index, prefix, discardIndex)
			if err == errIndexOutdated {
				continue
			}
			if err != nil {
				yield(locktype.LockInfo{}, err)
				return
			}
			lastRefreshed, start = index.trackers[0], next
			for _, info := range infos {
				if !yield(info, nil) {
					return
				}
			}
		}
	}
}

// describeChunk describes the given names that are in use. The names must be sorted, and so is the result.
func (ls *State) describeChunk(names []string) []locktype.LockInfo {
	var infos []locktype.LockInfo
	for _, g := range ls.Groups {
		own := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return ls.GroupOf(name) != g })
		g.Machine.View(func(state lockfsm.View) { infos = g.appendLocks(infos, state, own) })
	}
	if len(ls.Groups) > 1 {
		slices.SortFunc(infos, func(a, b locktype.LockInfo) int { return strings.Compare(a.Name, b.Name) })
	}
	return infos
}

// Names returns the names in use that begin with prefix, in order.
func (ls *State) Names(ctx context.Context, prefix string) ([]string, error) {
	return new(nameScan).finish(ctx, ls, prefix)
}

// A nameScan is a resumable scan of the lock tables of all groups. Each table is divided into pages by the hash of the
// name.
type nameScan struct {
	pagesRead int // number of table pages read so far
	names     []string
}

// finish reads the remaining pages and returns the names with the prefix, sorted. It holds the state machine's lock for
// one page at a time.
func (s *nameScan) finish(ctx context.Context, ls *State, prefix string) ([]string, error) {
	for ; s.pagesRead < len(ls.Groups)*lockfsm.Pages; s.pagesRead++ {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		ls.Groups[s.pagesRead/lockfsm.Pages].Machine.View(func(state lockfsm.View) {
			for _, name := range state.Names(s.pagesRead % lockfsm.Pages) {
				if strings.HasPrefix(name, prefix) {
					s.names = append(s.names, strings.Clone(name))
				}
			}
		})
	}
	slices.Sort(s.names)
	return s.names, nil
}
