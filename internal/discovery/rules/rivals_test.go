package rules

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestMayFollow(t *testing.T) {
	for name, c := range map[string]struct {
		voters, ours, theirs []int // the first voter reports to host 9
		want                 bool
	}{
		"all voters are listed":               {[]int{1, 2}, []int{1, 2, 9}, []int{1, 2, 3, 9}, true},
		"its list lacks this instance":        {[]int{1, 2}, []int{1, 2, 9}, []int{1, 2}, false},
		"most voters are in the same list":    {[]int{1, 2, 3}, []int{1, 2, 9}, []int{1, 2, 9}, true},
		"most voters are in another list":     {[]int{1, 2, 3}, []int{1, 2, 9}, []int{1, 2, 3, 9}, false},
		"half are in the same list":           {[]int{1, 2}, []int{1, 9}, []int{1, 9}, false},
		"the only voter has the same list":    {[]int{1}, []int{1, 9}, []int{1, 9}, true},
		"the only voter has another list":     {[]int{1}, []int{1, 8, 9}, []int{1, 9}, false},
		"the sender is missing from the list": {[]int{1, 2, 3}, []int{2, 3, 9}, []int{2, 3, 9}, false},
	} {
		r, theirs := leaderReport(clusterOf(1, 1, c.voters...), c.voters[0]), listOf(time.Second, c.theirs...)
		r.List = theirs.Digest
		require.Equal(t, c.want, MayFollow(r, listOf(time.Second, c.ours...), theirs.Has(addr(9))), name)
	}
}
