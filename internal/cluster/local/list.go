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

// ListAfter yields, in name order, the locks in use (held, awaited or delayed) whose names have the prefix and sort
// after the given name. It reads the names from a shared sorted index (see listIndex).
func (ls *State) ListAfter(ctx context.Context, prefix, after string) iter.Seq2[locktype.LockInfo, error] {
	return func(yield func(locktype.LockInfo, error) bool) {
		if err := ls.barrierUnlessStale(ctx); err != nil {
			yield(locktype.LockInfo{}, err)
			return
		}
		if len(prefix) > wire.MaxName { // no name can match, and an index would retain the oversized prefix
			return
		}
		// refreshed identifies the index that this call last refreshed. It points to one of the index's trackers, since
		// a pointer to the index would keep its names in memory.
		var refreshed *lockfsm.Tracker
		for start := max(prefix, successor(after)); start != ""; {
			if ls.Ctx.Err() != nil {
				yield(locktype.LockInfo{}, ls.Err())
				return
			}
			if ctx.Err() != nil {
				yield(locktype.LockInfo{}, ctx.Err())
				return
			}
			// Refresh each index only once. Otherwise a list might chase new names forever.
			x := ls.indexes.acquire(ls, prefix)
			infos, next, err := x.read(ctx, prefix, start, x.trackers[0] != refreshed)
			ls.indexes.release(x, prefix, err == errIndexOutdated)
			if err == errIndexOutdated {
				continue
			}
			if err != nil {
				yield(locktype.LockInfo{}, err)
				return
			}
			refreshed, start = x.trackers[0], next
			for _, info := range infos {
				if !yield(info, nil) {
					return
				}
			}
		}
	}
}

// describeChunk describes the given names that are in use, in name order.
func (ls *State) describeChunk(names []string) []locktype.LockInfo {
	infos := make([]locktype.LockInfo, 0, len(names))
	for _, g := range ls.Groups {
		infos = g.appendLockInfos(infos, names)
	}
	slices.SortFunc(infos, func(a, b locktype.LockInfo) int { return strings.Compare(a.Name, b.Name) })
	return infos
}

// appendLockInfos appends to infos a description of each given name that belongs to this group and is in use.
func (g *Group) appendLockInfos(infos []locktype.LockInfo, names []string) []locktype.LockInfo {
	g.Machine.View(func(state lockfsm.View) {
		for _, name := range names {
			if g.local.GroupOf(name) != g {
				continue
			}
			if l := state.Queue(name); l != nil {
				infos = append(infos, g.describeLocked(state, l))
			}
		}
	})
	return infos
}

// Names returns the names in use that begin with prefix, in order.
func (ls *State) Names(ctx context.Context, prefix string) ([]string, error) {
	return new(nameScan).finish(ctx, ls, prefix)
}

// A nameScan is a resumable scan of the lock tables of all groups.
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
