package dashboard

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/spread"
)

// A page can tell a key from a singleton only if it knows the members of the spreads. The cluster cannot list locks by their
// suffix, so only a scan finds all spreads, and a scan reads every key. Each page therefore avoids an extra scan in its own way:
//
//   - The elections page lists in name order, and so usually passes a spread before its keys. Otherwise it calls findSpreads.
//   - The overview's survey is itself a scan, but has no order. It begins with describeKnownSpreads, and scans again only if
//     it has met other members: those that have just joined, or that run a release that publishes no states.

// A spreadScan is the result of a search for spreads. It is shared between requests, and never changed.
type spreadScan struct {
	prefix   string // of the locks that were scanned
	index    spreadIndex
	finished time.Time
}

// isCurrentFor reports whether the scan can replace a new scan of the prefix. s may be nil.
func (s *spreadScan) isCurrentFor(prefix string) bool {
	return s != nil && strings.HasPrefix(prefix, s.prefix) && time.Since(s.finished) < recentScan
}

// rememberSpreads keeps the result of a scan of the prefix for later pages and surveys.
func (h *handler) rememberSpreads(prefix string, index spreadIndex) {
	h.lastSpreadScan.Store(&spreadScan{prefix: prefix, index: index, finished: time.Now()})
}

// findSpreads scans for the spreads under a page's prefix. Later pages reuse a recent scan, or else paging through many
// elections would take quadratic time. The caller must hold a scan permit.
func (h *handler) findSpreads(ctx context.Context, page pageKey) spreadIndex {
	if last := h.lastSpreadScan.Load(); page.after != "" && last.isCurrentFor(page.prefix) {
		return last.index
	}
	ctx, cancel := context.WithTimeout(protocol.PreferNotable(ctx), pageLoadTimeout/2) // the listing needs time too
	defer cancel()
	index := make(spreadIndex)
	// After an incomplete scan, some keys may get rows of their own. That is better than no page.
	_ = h.scanStrictLocks(ctx, page.prefix, func(info *quorumlock.LockInfo) { index.add(info) })
	h.rememberSpreads(page.prefix, index)
	return index
}

// describeKnownSpreads returns the present members of the spreads that listSpreads finds.
func (h *handler) describeKnownSpreads(ctx context.Context) spreadIndex {
	// After an error, the scan finds the other spreads, or reports the error.
	known, _ := h.listSpreads(ctx)
	prefixes := slices.Collect(maps.Keys(known))
	locks := make([]quorumlock.LockInfo, len(prefixes))
	_ = forEachConcurrently(ctx, len(prefixes), func(ctx context.Context, i int) (err error) {
		locks[i], err = h.node.Describe(ctx, prefixes[i]+spread.LockSuffix)
		return err
	})
	index := make(spreadIndex)
	for i := range locks {
		index.add(&locks[i])
	}
	return index
}
