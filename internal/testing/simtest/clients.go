package simtest

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
)

// Slow has what replicas say arrive late.
func Slow(by time.Duration) lab.Faults { return lab.Faults{Delay: [2]time.Duration{0, by}} }

// RunWithClients runs a test with five nodes over a simulated log and a way to open clients.
func RunWithClients(t *testing.T, test func(t *testing.T, s *Sim, l *Links, client func() *quorumlock.Node)) {
	RunWithClientsOf(t, 1, test)
}

// RunWithClientsOf is RunWithClients with a number of groups.
func RunWithClientsOf(t *testing.T, groups int, test func(t *testing.T, s *Sim, l *Links, client func() *quorumlock.Node)) {
	RunWith(t, func(o *quorumlock.Options, _ func() time.Duration) { o.Groups = groups }, func(t *testing.T, s *Sim, nodes map[uint64]*quorumlock.Node, _ func(time.Duration)) {
		synctest.Wait()
		l := NewLinks(nodes)
		var clients []*quorumlock.Node
		defer func() {
			for _, c := range clients {
				require.NoError(t, c.Close())
			}
			l.Cut()
			l.Serving.Wait()
		}()
		test(t, s, l, func() *quorumlock.Node {
			c, err := OpenClient(Soon(t), quorumlock.Options{Owner: fmt.Sprintf("client-%d", len(clients)+1)}, l.Dial)
			require.NoError(t, err)
			clients = append(clients, c)
			return c
		})
	})
}
