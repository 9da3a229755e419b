package fast_test

import (
	"bytes"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// The owner stops waiting for its handover because the quorum has left, and the quorum returns at once. A client that
// hears nothing still relies on the owner's lease, so the slot must not start an empty table before that lease ends.
func TestAbandonedHandoverGivesNoSecondHolder(t *testing.T) {
	for _, commits := range []string{"before the quorum leaves", "after the quorum returns", "never"} {
		t.Run(commits, func(t *testing.T) {
			inFastSim(t, simtest.Unchanged, func(x *fastSim) {
				require.NoError(t, x.hold.Release(x.ctx))
				o, target := x.slotAt(1), simtest.SlotOrder(x.nodes[1])[1]
				others := slices.DeleteFunc([]uint64{2, 3, 4, 5}, func(id uint64) bool { return id == target })
				links := simtest.NewLinks(map[uint64]*quorumlock.Node{1: x.nodes[1]})
				route := links.NewRoute(1)
				client, err := simtest.OpenClient(x.ctx, quorumlock.Options{}, route.Dial)
				require.NoError(t, err)
				defer func() {
					require.NoError(t, client.Close())
					route.Cut()
					links.Serving.Wait()
				}()
				hold, err := client.Acquire(x.ctx, x.hold.Name())
				require.NoError(t, err)
				route.SetFaults(lab.Faults{Drop: [2]bool{true, true}})

				var mu sync.Mutex
				var unconfirmed [][]byte // the owner's proposals from its handover on
				synctest.Wait()
				x.Alter(func() {
					x.Asked = func(r *simlog.Replica, entry []byte) {
						var e wire.Entry
						if r.Id != 1 || wire.DecodeEntry(entry, &e) != nil {
							return
						}
						mu.Lock()
						defer mu.Unlock()
						if unconfirmed != nil || slices.ContainsFunc(e.Commands, func(c wire.Command) bool { return c.Op == wire.HandOver }) {
							unconfirmed = append(unconfirmed, bytes.Clone(entry))
							x.Alter(func() { r.Paused, r.Mute = true, commits != "before the quorum leaves" })
						}
					}
				})
				result := x.shutDown(1)
				testenv.Eventually(t, "the owner's hold ends", func() bool { return o.Hold().Err() != nil })
				synctest.Wait()
				require.Equal(t, commits == "before the quorum leaves", simtest.SlotOwner(x.nodes[target], x.slot) == target)

				begun := time.Now()
				for _, id := range others {
					require.NoError(t, x.nodes[id].Shutdown(x.ctx))
				}
				require.NoError(t, <-result)
				require.Less(t, time.Since(begun), 2*electionTimeout, "the owner does not wait for its entry")

				for _, id := range others {
					x.restart(id)
				}
				for _, id := range others {
					require.NoError(t, x.nodes[id].Ready(x.ctx))
				}
				if commits == "after the quorum returns" {
					mu.Lock()
					late := slices.Clone(unconfirmed)
					mu.Unlock()
					for _, entry := range late {
						require.NoError(t, probe.Engine(x.nodes[target], 0).Propose(x.ctx, entry))
					}
					require.NotEqualValues(t, 1, simtest.SlotOwner(x.nodes[target], x.slot))
				}
				require.NoError(t, hold.Err(), "the client still relies on the former owner")
				next, err := x.nodes[target].Acquire(x.ctx, hold.Name())
				require.NoError(t, err)
				require.ErrorIs(t, hold.Err(), quorumlock.ErrLost, "another process has the lock")
				require.Greater(t, next.Token(), hold.Token())
			})
		})
	}
}
