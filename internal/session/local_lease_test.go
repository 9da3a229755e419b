package session_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A holder that is cut off with a minority loses its hold by its own clock before
// the majority grants it to the next.
func TestMinorityHolderLosesFirst(t *testing.T) {
	for _, leads := range []bool{false, true} {
		t.Run(fmt.Sprintf("leads %v", leads), func(t *testing.T) {
			if !leads {
				testenv.SkipSlow(t)
			}
			c := testcluster.Open(t, simtest.Brisk)
			ctx := simtest.Soon(t)
			leader, others := c.Roles()
			minority, majority := others[:2], others[3]
			if leads {
				minority = []uint64{leader, others[0]}
			}
			var hold *quorumlock.Hold
			err := quorumlock.ErrSessionExpired
			for errors.Is(err, quorumlock.ErrSessionExpired) { // so short a session may end while the machine stands still
				var s *quorumlock.Session
				if s, err = c.Node(minority[0]).OpenSession(ctx, quorumlock.TTL(1500*time.Millisecond)); err == nil {
					hold, err = s.Acquire(ctx, "job")
				}
			}
			require.NoError(t, err)

			clock := probe.Options(c.Node(majority)).LeaseClock // one for all processes of a machine
			cut := clock()
			for _, in := range minority {
				for _, out := range c.IDs() {
					if out != minority[0] && out != minority[1] {
						c.Faults.Cut(in, out)
					}
				}
			}
			next, err := c.Node(majority).Acquire(ctx, "job")
			granted := clock()
			require.Error(t, hold.Err())
			require.NoError(t, err)
			<-hold.Done()
			lost := session.ProbeLeaseExpiry((*session.Session)(hold.Session())) // a timer may tell it late, and who asks knows
			t.Logf("lost after %v, granted to the next after %v", lost-cut, granted-cut)
			require.Less(t, lost, granted)
			require.Greater(t, next.Token(), hold.Token())
			require.ErrorIs(t, hold.Err(), quorumlock.ErrLost)
			require.ErrorIs(t, hold.Err(), quorumlock.ErrNoQuorum)

			c.AwaitNoQuorum(minority...)
			_, err = c.Node(minority[1]).TryAcquire(testenv.Shortly(t, 100*time.Millisecond), "other")
			require.ErrorIs(t, err, quorumlock.ErrNoQuorum)

			c.Faults.Heal()
			require.ErrorIs(t, hold.Release(ctx), quorumlock.ErrLost)
			require.NoError(t, next.Validate(ctx))
			require.NoError(t, next.Release(ctx))
			simtest.GoesOn(t, c.Nodes)
			simtest.Settled(t, c.Nodes)
		})
	}
}
