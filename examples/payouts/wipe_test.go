package main

import (
	"strings"
	"testing"

	"github.com/quorumlock/quorumlock"
)

// With -wipe, status 0 needs both the audit and five voters without the lost one.
func TestVerdictNeedsFiveVoters(t *testing.T) {
	holds, fails := &audit{Invoices: 1, PaidOnce: 1, Refused: 1}, &audit{Invoices: 1, Missing: []string{"R-1"}}
	for name, c := range map[string]struct {
		audit             *audit
		voters, nonVoters []uint64
		status            int
		words             string
	}{
		"healed":                  {holds, []uint64{1, 2, 4, 5, 6}, nil, exitOK, "has HEALED"},
		"nothing has changed":     {holds, []uint64{1, 2, 3, 4, 5}, nil, exitFailed, "NOT healed"},
		"only added":              {holds, []uint64{1, 2, 3, 4, 5}, []uint64{6}, exitFailed, "NOT healed"},
		"removed, but no vote":    {holds, []uint64{1, 2, 4, 5}, []uint64{6}, exitFailed, "NOT healed"},
		"healed, but audit fails": {fails, []uint64{1, 2, 4, 5, 6}, nil, exitFailed, "The audit FAILS"},
	} {
		t.Run(name, func(t *testing.T) {
			h := &healing{lost: 3}
			for _, id := range c.voters {
				h.members = append(h.members, quorumlock.Member{ID: id, Voting: true})
			}
			for _, id := range c.nonVoters {
				h.members = append(h.members, quorumlock.Member{ID: id})
			}
			var out strings.Builder
			if status := verdict(&out, c.audit, true, h); status != c.status || !strings.Contains(out.String(), c.words) {
				t.Errorf("status %d, want %d and %q:%s", status, c.status, c.words, out.String())
			}
		})
	}
}
