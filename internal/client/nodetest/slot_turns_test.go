package client_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// Relays that are cut off make the slots back off as a dead owner does. The cut comes at each phase of the renewals.
func TestFastLocksOutlastTwoRelaysThatAreCutOff(t *testing.T) {
	for phase := time.Duration(0); phase < 1200*time.Millisecond; phase += 100 * time.Millisecond {
		simtest.RunWithClients(t, func(t *testing.T, s *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
			simtest.TakeSlot(t, l.Node(tierOwner), 0)
			way := l.NewRoute()
			client := simtest.WatchClientVia(t, way, link.Route{
				Dial: way.NewDial(5, 4, 3, 1, 2), NewDialSlot: func() link.Dial { return way.NewDial(4, 5, 3, 1, 2) },
				Addresses: func() int { return 5 },
			})
			defer client.Close()
			var holds []*quorumlock.Hold
			for slot := range shard.Slots {
				holds = append(holds, simtest.Acquired(t, client.Node, simtest.NameInSlot(slot, 0)))
			}
			simtest.Elapse(2*time.Second + phase)
			s.Cut(5, 4)
			defer s.Heal()
			require.Positive(t, simtest.LeastRemaining(holds, 5*time.Second), "phase %v", phase)
		})
	}
}
