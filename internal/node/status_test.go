package node

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/locktype"
)

func TestDeprecatedStatusSummarizesGroups(t *testing.T) {
	s := locktype.Status{Voters: map[uint64]string{1: "a:1"}, Groups: []locktype.GroupStatus{
		{Leader: 1, Term: 2, Applied: 3, Locks: 4, Token: 5}, {Leader: 6, Locks: 7, Token: 80}, {Token: 9},
	}}
	fillDeprecated(&s)
	require.Equal(t, locktype.Status{Voters: s.Voters, Groups: s.Groups, Members: s.Voters, Leader: 1, Term: 2, Applied: 3, Locks: 11, Token: 80}, s)
}
