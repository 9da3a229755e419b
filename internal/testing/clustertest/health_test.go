package clustertest

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// Every replica says how far the cluster is from losing its majority, who is missing and why: in Status, in the log,
// and in the errors of calls. Without a majority, what it knows can still be read.
func TestHealth(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		logs := make(map[uint64]*testenv.Lines)
		c := testcluster.New(t, testcluster.Members(5), simtest.Brisk, simtest.Loud(logs)).Up()
		all := func(is quorumlock.HealthLevel, reachable, spare int) {
			t.Helper()
			for _, id := range c.IDs() {
				require.EventuallyWithT(t, func(t *assert.CollectT) { // all of it in one look, which an election may spoil
					s := c.Replica(id).Status()
					require.Equal(t, is, s.Health.Level, s.Health)
					require.Equal(t, []int{5, reachable, spare}, []int{s.Health.Voters, s.Health.Reachable, s.Health.Spare}, s.Health)
					require.Equal(t, is != quorumlock.HealthNoMajority, s.Ready)
					require.Equal(t, is == quorumlock.HealthOK, s.Health.Since.IsZero())
					if is != quorumlock.HealthOK {
						require.Contains(t, s.Warnings, s.Health.String())
					}
					for _, r := range s.Health.Replicas {
						require.Equal(t, c.Replica(r.ID).IsRunning(), r.Reachable, s.Health)
						require.Equal(t, c.Replica(r.ID).Address, r.Address)
						if !r.Reachable {
							require.False(t, r.LastContact.IsZero())
							require.ErrorContains(t, r.Err, "connection refused")
							require.Contains(t, s.Health.Summary, fmt.Sprintf("replica %d at %s", r.ID, r.Address))
						}
					}
				}, testenv.Patience, 100*time.Millisecond, "replica %d", id)
			}
		}
		all(quorumlock.HealthOK, 5, 2)
		testenv.Eventually(t, "all have heard of all", func() bool {
			return !slices.ContainsFunc(c.IDs(), func(id uint64) bool {
				return slices.ContainsFunc(c.Replica(id).Status().Health.Replicas, func(r quorumlock.ReplicaHealth) bool { return r.LastContact.IsZero() })
			})
		})
		for id, log := range logs {
			testenv.Eventually(t, "it is ready", func() bool { return log.Has("msg=ready") })
			// A busy machine may need several elections, and start one replica late.
			require.LessOrEqual(t, log.Count()-log.Count("msg=leader"), 7, "replica %d: %s", id, log)
		}
		h, err := c.Replica(c.FollowerIDs()[0]).Acquire(simtest.Soon(t), "held")
		require.NoError(t, err)

		way := simtest.NewLinks(c.ByID())
		told := &testenv.Lines{}
		client, err := simtest.OpenClient(simtest.Soon(t), quorumlock.Options{Logger: slog.New(slog.NewTextHandler(told, nil))}, way.Dial)
		require.NoError(t, err)
		defer func() {
			require.NoError(t, client.Close())
			way.Cut()
			way.Serving.Wait()
		}()

		leader := c.LeaderID()
		lost := slices.DeleteFunc(c.IDs(), func(id uint64) bool { return id == leader || id == h.Session().ID().Replica })[:3] // the holder may have come to lead
		c.StopReplicas(lost[0])
		all(quorumlock.HealthDegraded, 4, 1)
		c.StopReplicas(lost[1])
		all(quorumlock.HealthCritical, 3, 0)
		missed := func(id uint64) int { return logs[id].Count("replica lost") - logs[id].Count("replica back") }
		testenv.Eventually(t, "each loss is in each log", func() bool {
			return !slices.ContainsFunc(c.IDs(), func(id uint64) bool { return missed(id) != 2 })
		})
		c.StopReplicas(lost[2])
		all(quorumlock.HealthNoMajority, 2, 0)
		c.AwaitNoQuorum(c.IDs()...)

		for _, id := range c.IDs() {
			n := c.Replica(id)
			testenv.Eventually(t, "it is in the log", func() bool {
				return logs[id].Has("level=WARN", "nothing can be locked", "2 of 5 voters reachable", c.Replica(lost[2]).Address)
			})
			require.Less(t, logs[id].Count("nothing can be locked"), 5, "at growing intervals")
			_, err := n.Describe(testenv.Shortly(t, 100*time.Millisecond), "held")
			require.ErrorIs(t, err, quorumlock.ErrNoQuorum)
			require.ErrorIs(t, err, context.DeadlineExceeded)
			missing := new(quorumlock.NoQuorumError)
			require.ErrorAs(t, err, &missing)
			require.Equal(t, 2, missing.Health.Reachable, err)
			require.ErrorContains(t, err, fmt.Sprintf("replica %d at %s", lost[0], c.Replica(lost[0]).Address))

			stale := quorumlock.AllowStale(simtest.Soon(t))
			info, err := n.Describe(stale, "held")
			require.NoError(t, err)
			require.Len(t, info.Holders, 1)
			require.Equal(t, h.Token(), info.Holders[0].Token)
			names := 0
			for info, err := range n.List(stale, "") {
				require.NoError(t, err)
				require.Equal(t, "held", info.Name)
				names++
			}
			require.Equal(t, 1, names)
			members, err := n.Admin().Members(stale)
			require.NoError(t, err)
			require.Len(t, members, 5)
			live, err := n.Sessions(stale)
			require.NoError(t, err)
			require.NotEmpty(t, live)
		}

		testenv.Eventually(t, "the client is told too", func() bool {
			s := client.Status()
			return !s.Ready && strings.Contains(s.Health.Summary, "2 of 5 voters reachable. Details: ")
		})
		testenv.Eventually(t, "it is in the client's log", func() bool {
			return told.Has("level=WARN", "nothing can be locked", "2 of 5 voters reachable. Details: ")
		})
		_, err = client.Acquire(testenv.Shortly(t, time.Second), "free")
		missing := new(quorumlock.NoQuorumError)
		require.ErrorAs(t, err, &missing)
		require.ErrorContains(t, err, c.Replica(lost[0]).Address)

		up := c.IDs()
		c.StartReplicas(lost...)
		all(quorumlock.HealthOK, 5, 2)
		testenv.Eventually(t, "the client is well again", func() bool { return client.Status().Health.Level == quorumlock.HealthOK })
		testenv.Eventually(t, "and says so", func() bool { return told.Has("a quorum is reachable again") })
		require.LessOrEqual(t, told.Count(), 12, "%s", told)
		for _, id := range up {
			testenv.Eventually(t, "they are back", func() bool { return missed(id) == 0 }) // the third too, if it came late
			testenv.Eventually(t, "the recovery is in the log", func() bool { return logs[id].Has("a quorum is reachable again") })
			require.Zero(t, logs[id].Count("engine="), "an operator can do nothing with it")
		}
	})
}

// Replicas whose links with the leader work one way only are not well, and neither is the cluster.
func TestHealthWithLinksThatWorkOneWay(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Members(5), simtest.Brisk).Up()
		var leader uint64
		var others []uint64
		cut := func() {
			c.Faults.Heal()
			leader, others = c.RoleIDs()
			c.Faults.CutOneWay(others[0], leader)
			c.Faults.CutOneWay(leader, others[1])
		}
		are := func(level quorumlock.HealthLevel, replicas ...uint64) bool {
			return !slices.ContainsFunc(replicas, func(id uint64) bool { return c.Replica(id).Status().Health.Level != level })
		}
		cut()
		testenv.Eventually(t, "the mute one and the deaf one are not well", func() bool {
			if now, _ := probe.Engine(c.Replica(others[2]).Node, 0).Leader(); now != leader {
				cut() // their links with another leader work
			}
			return are(quorumlock.HealthNoMajority, others[:2]...) && are(quorumlock.HealthCritical, leader, others[2], others[3])
		})
		c.Faults.Heal()
		testenv.Eventually(t, "all are well", func() bool { return are(quorumlock.HealthOK, c.IDs()...) })
	})
}

// A replica that is of another cluster, or was bootstrapped in another way, and one that nobody has added: both sides
// say so, and the error that its program gets.
func TestStrangersAreNamed(t *testing.T) {
	for name, tt := range map[string]struct {
		change      func(*testcluster.Cluster, *quorumlock.Options)
		here, there []string // in the logs of the stranger, and of a member
		err         string
	}{
		"another cluster": {func(_ *testcluster.Cluster, o *quorumlock.Options) { o.Cluster = "other" },
			[]string{"a peer refuses this replica", "this is cluster"}, []string{"inbound handshake failed", "this is cluster"}, "this is cluster"},
		"other groups": {func(_ *testcluster.Cluster, o *quorumlock.Options) { o.Groups = 3 },
			nil, []string{"inbound handshake failed", "bootstrapped with 1 groups, and replica 3 with 3"}, "bootstrapped with 1 groups"},
		"not added": {func(c *testcluster.Cluster, o *quorumlock.Options) {
			o.ReplicaID, o.Contacts, o.Members, o.Join = 4, map[uint64]string{1: o.Members[1], 2: o.Members[2]}, nil, true
			o.Address = c.NewAddress() // at a member's address it would wait to replace that one
		},
			[]string{"waiting to be added: call AddReplica(ctx, 4"}, []string{"a replica waits to be added", "replica=4"}, "waiting to be added"},
	} {
		t.Run(name, func(t *testing.T) {
			if name == "not added" {
				testenv.SkipSlow(t)
			}
			synctest.Test(t, func(t *testing.T) {
				logs := make(map[uint64]*testenv.Lines)
				c := testcluster.New(t, testcluster.Members(3), simtest.Brisk, simtest.Loud(logs)).Up()
				c.StopReplicas(3)
				o := c.Replica(3).Options
				o.Dir = c.NewDir()
				tt.change(c, &o)
				simtest.Loud(logs)(&o)
				n, err := c.Open(o)
				if err == nil {
					testenv.Eventually(t, "the stranger says it", func() bool { return logs[o.ReplicaID].Has(tt.here...) })
					testenv.Eventually(t, "its program is told", func() bool {
						err = n.Ready(testenv.Shortly(t, 100*time.Millisecond))
						return strings.Contains(fmt.Sprint(err), tt.err)
					})
				}
				require.ErrorContains(t, err, tt.err)
				testenv.Eventually(t, "a member says it", func() bool { return logs[1].Has(tt.there...) || logs[2].Has(tt.there...) })
				simtest.GoesOn(t, c.ByID())
			})
		})
	}
}
