package health

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/locktype"
)

// What follows from who is reachable.
func TestAssess(t *testing.T) {
	now := time.Unix(1_000_000, 0)
	for _, c := range []struct {
		voters, lost  int
		ready, silent bool
		level         locktype.HealthLevel
		since         int // the loss of which replica began it
		says          string
	}{
		{5, 0, true, false, locktype.HealthOK, 0, "5 of 5 voters reachable, the cluster tolerates 2 more failures"},
		{5, 1, true, false, locktype.HealthDegraded, 1, "4 of 5 voters reachable, the cluster tolerates one more failure; replica 1 at a:1 unreachable for 10s: gone"},
		{5, 2, true, false, locktype.HealthCritical, 2, "3 of 5 voters reachable, one more failure loses quorum; "},
		{5, 3, true, false, locktype.HealthNoMajority, 3, "2 of 5 voters reachable; replica 1 "},
		{5, 4, true, true, locktype.HealthNoMajority, 3, "1 of 5 voters reachable; replica 1 "},
		{5, 1, true, true, locktype.HealthNoMajority, 9, "4 of 5 voters reachable, but no leader answers; replica 1 "},
		{5, 3, false, false, locktype.HealthStarting, 0, "2 of 5 voters reachable; replica 1 "},
		{5, 3, false, true, locktype.HealthNoMajority, 3, "2 of 5 voters reachable; replica 1 "},
		{4, 1, true, false, locktype.HealthCritical, 1, "3 of 4 voters reachable, one more failure loses quorum; "},
		{3, 1, true, false, locktype.HealthCritical, 1, "2 of 3 voters reachable, one more failure loses quorum; "},
		{2, 1, true, false, locktype.HealthNoMajority, 1, "1 of 2 voters reachable; "},
		{1, 0, true, false, locktype.HealthOK, 0, "1 of 1 voters reachable, one more failure loses quorum"},
		{0, 0, false, true, locktype.HealthStarting, 0, ""},
	} {
		at := func(i int) time.Time { return now.Add(time.Duration(i-11) * time.Second) }
		var voters []locktype.ReplicaHealth
		for i := c.voters; i > 0; i-- { // the order is not that of the losses
			r := locktype.ReplicaHealth{ID: uint64(i), Address: fmt.Sprintf("a:%d", i), Reachable: i > c.lost, LastContact: at(i)}
			if !r.Reachable {
				r.Err = errors.New("gone")
			}
			voters = append(voters, r)
		}
		slices.Reverse(voters)
		h := Assess(voters, c.ready, c.silent, at(9), now)
		require.Equal(t, c.level, h.Level, "%+v", c)
		require.Contains(t, h.Summary, c.says)
		if c.since == 0 {
			require.Zero(t, h.Since, "%+v", c)
		} else {
			require.Equal(t, at(c.since), h.Since, "%+v", c)
		}
	}
}
