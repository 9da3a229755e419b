package spread

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/state/wire"
)

func TestNewListSaysWhichRuleAKeyBreaks(t *testing.T) {
	longest := strings.Repeat("k", wire.MaxName-len("f"))
	lengthRule := fmt.Sprintf("must be 1 to %d bytes of UTF-8", len(longest))
	for key, rule := range map[string]string{
		"":               lengthRule,
		longest + "k":    lengthRule,
		"\xff":           lengthRule,
		"a" + LockSuffix: `must not end with "#spread"`,
		"ast/a":          "a name of the fast tier",
		"ast tier/1":     "a name of the fast tier",
	} {
		list, err := NewList("f", []string{key, longest})
		require.ErrorContains(t, err, rule, key)
		require.Equal(t, 1, list.Len(), key)
		require.True(t, list.Has(longest), key)
	}
}

// A query that selects the wrong column returns nothing but bad keys, and every member repeats that query.
func TestNewListNeitherCopiesNorDescribesEveryBadKey(t *testing.T) {
	const count = 2000
	repeated := make([]string, count)
	for i := range repeated {
		repeated[i] = fmt.Sprint(i / 2)
	}
	for name, c := range map[string]struct {
		keys     []string
		problems int
	}{
		"oversized":     {slices.Repeat([]string{strings.Repeat("k", 64<<10)}, count), count},
		"invalid UTF-8": {slices.Repeat([]string{strings.Repeat("\xff", 200)}, count), count},
		"empty":         {make([]string, count), count},
		"reserved":      {slices.Repeat([]string{"a" + LockSuffix}, count), count},
		"repeated":      {repeated, count / 2},
	} {
		t.Run(name, func(t *testing.T) {
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			_, err := NewList("tenant/", c.keys)
			runtime.ReadMemStats(&after)
			require.ErrorContains(t, err, fmt.Sprintf("and %d more", c.problems-MaxNamedKeys))
			require.Less(t, (after.TotalAlloc-before.TotalAlloc)/count, uint64(48), "bytes for each key, of which the list takes 24")
		})
	}
}
