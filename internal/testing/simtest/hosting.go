package simtest

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
)

// RunHosting runs a test with five nodes that serve hosted sessions.
func RunHosting(t *testing.T, groups int, test func(t *testing.T, s *Sim, at func(id uint64) Caller)) {
	RunWith(t, func(o *quorumlock.Options, _ func() time.Duration) { o.Groups = groups }, func(t *testing.T, s *Sim, nodes map[uint64]*quorumlock.Node, _ func(time.Duration)) {
		synctest.Wait()
		test(t, s, func(id uint64) Caller {
			return ServiceCaller(nodes[id], &link.Caller{MaxClients: 1000})
		})
		Settled(t, nodes)
	})
}

// Plain is an acquire without options.
var Plain []quorumlock.AcquireOption

// AsCaller returns what serves a caller through the replica of h.
func AsCaller(h Caller, caller link.Caller) Caller {
	return ServiceCaller(h.Node, &caller)
}
