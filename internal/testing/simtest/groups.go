package simtest

import (
	"fmt"
	"testing"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
)

// RunInGroups is Run with three groups.
func RunInGroups(t *testing.T, test func(t *testing.T, s *Sim, nodes map[uint64]*quorumlock.Node)) {
	RunWith(t, func(o *quorumlock.Options, _ func() time.Duration) { o.Groups = 3 },
		func(t *testing.T, s *Sim, nodes map[uint64]*quorumlock.Node, _ func(time.Duration)) {
			test(t, s, nodes)
		})
}

// NameIn returns a name of a group that begins with a prefix.
func NameIn(n *quorumlock.Node, group int, prefix string) string {
	for i := 0; ; i++ {
		if name := fmt.Sprint(prefix, i); shard.GroupOf(name, probe.Options(n).Groups) == group {
			return name
		}
	}
}
