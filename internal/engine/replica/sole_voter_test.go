package replica

import (
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/vfs"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// addNonVoter has replica 1 add a replica, and starts that.
func (c *replicas) addNonVoter(id uint64) {
	o := c.options[1]
	o.ReplicaID, o.Address, o.Members, o.Join, o.Dir, o.Disk = id, testenv.FreeAddresses(c.t, 1)[0], nil, true, c.t.TempDir(), vfs.Default
	c.options[id] = o
	require.NoError(c.t, c.running[1].host.AnnounceAddress(c.t.Context(), id, o.Address))
	c.changeSoon(1, raft.Change{Kind: raft.AddMember, Replica: id}, func(m raft.Membership) bool { return m.Member(id) != nil })
	c.open(id)
}

func TestNonVoterAppliesOnlyWhatTheSoleVoterHasWritten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var dying atomic.Bool
		c := newSimulatedReplicas(t, 1)
		c.change(1, func(o *Config) {
			o.Deployment, o.Disk = raft.WithDiscover, lab.InjectErrors(vfs.Default, func() error {
				if !dying.Load() {
					return nil
				}
				time.Sleep(electionTimeout / 10) // long enough for a message to leave
				return syscall.EIO
			})
		})
		c.openAll()
		c.propose(c.leader(), "before")
		c.addNonVoter(2)
		c.converge(1)
		c.settle()
		dying.Store(true)
		require.Error(t, c.running[1].proposeOnce("unwritten"))
		dying.Store(false)
		c.close(1)
		c.open(1)
		c.propose(1, "after")
		c.settle()
		for _, r := range c.running {
			require.Equal(t, []string{"before", "after"}, r.snapshotOfList())
		}
	})
}

func TestRestartedSoleVoterLeadsAtOnce(t *testing.T) {
	for name, entries := range map[string]uint64{"from the log": 1000, "from a snapshot": 5} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newSimulatedReplicas(t, 1, func(o *Config) { o.SnapshotEntries = entries })
				c.openAll()
				c.leader()
				c.addNonVoter(2)
				c.running[1].proposeSome()
				c.close(1)
				c.open(1)
				time.Sleep(electionTimeout / 4)
				require.NoError(t, c.running[1].proposeOnce("at once"))
			})
		})
	}
}

// A founder is the only voter while it replays the start of its log.
func TestLastConfigChangeLooksAheadOfTheReplay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSimulatedReplicas(t, 1, snapshotEvery(1000))
		c.openAll()
		first := c.membershipSoon(c.leader()).ConfigChangeID
		c.addNonVoter(2)
		c.running[1].proposeSome()
		require.Equal(t, c.membershipSoon(1).ConfigChangeID, c.running[1].host.(*Replica).shards[0].lastConfigChange(first))
	})
}

// The process may die before its instance has noticed the failure, so the directory may be opened again.
func TestDisposableReplicaReopensWithAllThatItApplied(t *testing.T) {
	for name, fault := range map[string]diskFault{
		"lasting": func(string, int64) error { return syscall.EROFS },
		"once":    func(_ string, earlier int64) error { return map[int64]error{0: syscall.EIO}[earlier] },
	} {
		t.Run(name, func(t *testing.T) {
			n := len(name) * 7 % *faultStride
			for reached := true; reached && !t.Failed(); n += *faultStride {
				synctest.Test(t, func(t *testing.T) { reached = reopenAfterDiskFault(t, int64(n), fault) })
			}
			t.Log("stopped before operation", n)
		})
	}
}

// reopenAfterDiskFault lets the disk of a restarted replica work for n operations, and reports whether it needed more.
func reopenAfterDiskFault(t *testing.T, n int64, fault diskFault) (reached bool) {
	var armed atomic.Bool
	var count atomic.Int64
	c := newDisposableReplicas(t, 1, func(uint64) error {
		if armed.Load() {
			if earlier := count.Add(1) - 1 - n; earlier >= 0 {
				return fault("", earlier)
			}
		}
		return nil
	})
	c.openAll()
	c.running[c.leader()].proposeSome()
	applied := c.running[1].snapshotOfList()
	c.close(1)

	armed.Store(true)
	if r, err := c.tryOpen(1); err == nil {
		c.settle()
		r.proposeSome()
		c.close(1)
		if list := r.snapshotOfList(); len(list) > len(applied) {
			applied = list
		}
	} else {
		require.ErrorIs(t, err, errs.ErrDirectory)
	}
	armed.Store(false)

	c.open(1)
	c.propose(c.leader(), "after")
	list := c.running[1].snapshotOfList()
	require.Greater(t, len(list), len(applied), "operation %d", n)
	require.Equal(t, applied, list[:len(applied)], "operation %d", n)
	return count.Load() > n
}
