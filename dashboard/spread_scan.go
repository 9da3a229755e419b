package dashboard

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/pkg/spread"
	"github.com/quorumlock/quorumlock/internal/protocol"
)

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
	h.lastSpreadScan.Store(&spreadScan{prefix: page.prefix, index: index, finished: time.Now()})
	return index
}

// describeKnownSpreads returns the present members of the spreads that the last scan found. Without that, every survey in a
// rolling update would scan twice.
func (h *handler) describeKnownSpreads(ctx context.Context) spreadIndex {
	index := make(spreadIndex)
	last := h.lastSpreadScan.Load()
	if last == nil {
		return index
	}
	for _, prefix := range slices.Compact(slices.Sorted(maps.Values(last.index))) {
		info, err := h.node.Describe(ctx, prefix+spread.LockSuffix)
		if err != nil {
			break // the scan finds the others, or reports the error
		}
		index.add(&info)
	}
	return index
}
