package replica

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestSteadyEndsBeforeContactIsLost(t *testing.T) {
	for name, offset := range map[string]uint64{"leader": 2, "follower": 0} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newSimulatedReplicas(t, 3)
				c.openAll()
				c.propose(1, "begun")
				id := (c.leader()+offset)%3 + 1
				r := c.running[id].host.(*Replica)
				testenv.Eventually(t, "it is steady", func() bool { d, _ := r.Steady(); return d == 2*r.tick })
				c.close(id%3 + 1)
				c.close((id+1)%3 + 1)
				var until time.Time
				var changed <-chan struct{}
				for r.shards[0].InContact() {
					if d, wake := r.Steady(); d > 0 {
						until, changed = time.Now().Add(d), wake
					}
					<-time.After(r.electionTimeout / 100)
					synctest.Wait()
				}
				require.True(t, time.Now().After(until) || proc.IsClosed(changed))
				d, _ := r.Steady()
				require.Zero(t, d)
			})
		})
	}
}
