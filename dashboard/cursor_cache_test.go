package dashboard

import (
	"fmt"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
)

// Whoever follows the pages has each lock looked at once, and gets the same pages as from a handler that has no trail.
func TestPagingIsLinear(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, nodes []*quorumlock.Node) {
		const locks, limit = 42, 4
		prefix := "paged/"
		var names []string
		for i := range locks {
			names = append(names, fmt.Sprintf("%s%02d", prefix, i))
		}
		hold, err := nodes[0].AcquireAll(ctxOf(t), names)
		require.NoError(t, err)
		defer func() { require.NoError(t, hold.Release(ctxOf(t))) }()

		h, looked := newHandler(nodes[0], Options{}), 0
		var all []api.Lock
		for at, more := (pageKey{prefix: prefix, limit: limit}), true; more; {
			page, previous, next, err := h.listByName(ctxOf(t), at, func(*quorumlock.LockInfo) bool { looked++; return true })
			require.NoError(t, err)
			cold := decoded[api.Locks](t, get(New(nodes[0], Options{}), fmt.Sprintf("/locks.json?prefix=%s&limit=%d&after=%s", prefix, limit, at.after)))
			require.Equal(t, []any{namesOf(cold.Locks), cold.Previous, cold.Next}, []any{namesOf(page), previous, next})
			all, at.after, more = append(all, page...), next, next != ""
		}
		require.Equal(t, names, namesOf(all))
		require.Equal(t, locks+locks/limit, looked, "and one more for each page that has a next")
	})
}

func TestCursorCacheIsBounded(t *testing.T) {
	var tr cursorCache
	for i := range 2 * cursorCacheSize {
		tr.add(pageKey{after: strconv.Itoa(i)}, strconv.Itoa(i+1))
	}
	require.Len(t, tr.links, cursorCacheSize)
	after, known := tr.previous(pageKey{after: strconv.Itoa(cursorCacheSize + 1)})
	require.True(t, known)
	require.Equal(t, strconv.Itoa(cursorCacheSize), after)
}
