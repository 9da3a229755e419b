package fast_test

import (
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

func TestVacantSlotPassesOverAFaultyCandidate(t *testing.T) {
	for name, fault := range map[string]func(s *simtest.Sim, l *simtest.Links){
		"stalled log": func(s *simtest.Sim, _ *simtest.Links) { s.Pause(1, true) },
		"cut off":     func(s *simtest.Sim, _ *simtest.Links) { s.Cut(1) },
		"closed":      func(_ *simtest.Sim, l *simtest.Links) { _ = l.Node(1).Close() },
	} {
		for _, c := range []struct {
			clients          int
			addresses        []uint64
			electionTimeouts time.Duration
		}{
			{1, []uint64{2}, 3},
			{16, []uint64{2}, 3},
			{16, []uint64{2, 3, 4, 5}, 5}, // each relay begins with the first candidate
		} {
			t.Run(fmt.Sprint(name, "/", c.clients, "/", len(c.addresses)), func(t *testing.T) {
				simtest.RunWithClients(t, func(t *testing.T, s *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
					s.Alter(func() { s.Lead(3) })
					simtest.TakeSlot(t, l.Node(1), 1)
					synctest.Wait()
					const slot = 0
					var crowd []*simtest.WatchedClient
					for range c.clients {
						client := simtest.WatchClient(t, l, nil, c.addresses...)
						defer client.Close()
						crowd = append(crowd, client)
					}
					fault(s, l)
					start := time.Now()
					var callers sync.WaitGroup
					for i, client := range crowd {
						callers.Go(func() {
							_, err := client.Acquire(simtest.Soon(t), simtest.NameInSlot(slot, i))
							assert.NoError(t, err)
						})
					}
					callers.Wait()
					assert.Less(t, time.Since(start), c.electionTimeouts*quorumlock.DefaultElectionTimeout)
					s.Pause(1, false)
					s.Heal()
				})
			})
		}
	}
}

// The attempts of earlier vacancies do not count against the first candidate.
func TestIdleSlotReturnsToItsPreferredOwner(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		const name = "fast/job"
		slot := shard.SlotOf(name)
		for use := range 4 {
			require.Zero(t, simtest.SlotOwner(nodes[2], slot))
			hold := simtest.Acquired(t, nodes[2], name)
			simtest.Elapse(time.Second)
			require.Equal(t, simtest.SlotOrder(nodes[2])[0], simtest.SlotOwner(nodes[2], slot), "use %d", use)
			require.NoError(t, hold.Release(simtest.Soon(t)))
			simtest.Elapse(200 * quorumlock.DefaultElectionTimeout)
		}
	})
}

// The attempts of a crowd must not pass for failures of a slot's first candidate. Otherwise all replicas
// compete for every slot, and the quickest gets most of them.
func TestCrowdLeavesSlotsToTheirPreferredOwners(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		var clients []*simtest.WatchedClient
		for range 16 {
			client := simtest.WatchClient(t, l, nil, 2)
			defer client.Close()
			clients = append(clients, client)
		}
		var callers sync.WaitGroup
		for i, client := range clients {
			for slot := range shard.Slots {
				callers.Go(func() {
					_, err := client.Acquire(simtest.Soon(t), simtest.NameInSlot(slot, i))
					assert.NoError(t, err)
				})
			}
		}
		callers.Wait()
		for slot := range shard.Slots {
			assert.Equal(t, simtest.SlotOrder(l.Node(2))[0], simtest.SlotOwner(l.Node(2), slot), "slot %d", slot)
		}
	})
}
