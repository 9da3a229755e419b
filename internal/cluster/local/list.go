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

// ListChunk is how many locks of a list are described at a time.
const ListChunk = 100

// ListAfter implements protocol.Reader.
func (ls *State) ListAfter(ctx context.Context, prefix, after string) iter.Seq2[locktype.LockInfo, error] {
	return func(yield func(locktype.LockInfo, error) bool) {
		if err := ls.consultFor(ctx); err != nil {
			yield(locktype.LockInfo{}, err)
			return
		}
		if len(prefix) > wire.MaxName { // no name has it, and an index would keep it
			return
		}
		// The trackers of an index identify it without keeping its names in memory.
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
			// One refresh for each index is enough. With more, a list might chase new names for ever.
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

// describeChunk describes those of some names that are in use, in order.
func (ls *State) describeChunk(names []string) []locktype.LockInfo {
	infos := make([]locktype.LockInfo, 0, len(names))
	for _, g := range ls.Groups {
		infos = g.describeAll(infos, names)
	}
	slices.SortFunc(infos, func(a, b locktype.LockInfo) int { return strings.Compare(a.Name, b.Name) })
	return infos
}

// describeAll appends those of some names that are the group's and in use.
func (g *Group) describeAll(infos []locktype.LockInfo, names []string) []locktype.LockInfo {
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

// A nameScan is a scan of the tables of all groups, which can be interrupted and resumed.
type nameScan struct {
	pages int // that were read
	names []string
}

// finish reads the remaining pages, taking the lock once for each, and returns the names with the prefix in order.
func (s *nameScan) finish(ctx context.Context, ls *State, prefix string) ([]string, error) {
	for ; s.pages < len(ls.Groups)*lockfsm.Pages; s.pages++ {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		ls.Groups[s.pages/lockfsm.Pages].Machine.View(func(state lockfsm.View) {
			for _, name := range state.Names(s.pages % lockfsm.Pages) {
				if strings.HasPrefix(name, prefix) {
					s.names = append(s.names, strings.Clone(name))
				}
			}
		})
	}
	slices.Sort(s.names)
	return s.names, nil
}
