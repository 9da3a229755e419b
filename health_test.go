package quorumlock

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// count returns how many lines have all of parts.
func (l *lines) count(parts ...string) (n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for line := range strings.Lines(l.buf.String()) {
		if !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(line, part) }) {
			n++
		}
	}
	return n
}

func (l *lines) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.String()
}

// loud has each replica's log at Info written to a place of its own.
func loud(logs map[uint64]*lines) func(*Options) {
	return func(o *Options) {
		logs[o.ReplicaID] = &lines{}
		o.Logger = slog.New(slog.NewTextHandler(logs[o.ReplicaID], nil))
	}
}

// Every replica says how far the cluster is from losing its majority, who is missing and why: in Status, in the log,
// and in the errors of calls. Without a majority, what it knows can still be read.
func TestHealth(t *testing.T) {
	skipSlow(t)
	logs := make(map[uint64]*lines)
	c := newCluster(t, brisk, loud(logs))
	all := func(is HealthLevel, reachable, spare int) {
		t.Helper()
		for _, id := range c.ids() {
			require.EventuallyWithT(t, func(t *assert.CollectT) { // all of it in one look, which an election may spoil
				s := c.node(id).Status()
				require.Equal(t, is, s.Health.Level, s.Health)
				require.Equal(t, []int{5, reachable, spare}, []int{s.Health.Voters, s.Health.Reachable, s.Health.Spare}, s.Health)
				require.Equal(t, is != HealthNoMajority, s.Ready)
				require.Equal(t, is == HealthOK, s.Health.Since.IsZero())
				if is != HealthOK {
					require.Contains(t, s.Warnings, s.Health.String())
				}
				for _, r := range s.Health.Replicas {
					require.Equal(t, c.node(r.ID) != nil, r.Reachable, s.Health)
					require.Equal(t, c.options[r.ID].Address, r.Address)
					if !r.Reachable {
						require.False(t, r.LastContact.IsZero())
						require.ErrorContains(t, r.Err, "connection refused")
						require.Contains(t, s.Health.Summary, fmt.Sprintf("replica %d at %s", r.ID, r.Address))
					}
				}
			}, patience, 10*time.Millisecond, "replica %d", id)
		}
	}
	all(HealthOK, 5, 2)
	eventually(t, "all have heard of all", func() bool {
		return !slices.ContainsFunc(c.ids(), func(id uint64) bool {
			return slices.ContainsFunc(c.node(id).Status().Health.Replicas, func(r ReplicaHealth) bool { return r.LastContact.IsZero() })
		})
	})
	for id, log := range logs {
		eventually(t, "it is ready", func() bool { return log.has("msg=ready") })
		// A busy machine may need several elections, and start one replica late.
		require.LessOrEqual(t, log.count()-log.count("msg=leader")-log.count("the feature level waits"), 7, "replica %d: %s", id, log)
	}
	h, err := c.node(c.followers()[0]).Acquire(soon(t), "held")
	require.NoError(t, err)

	way := newLinks(maps.Clone(c.nodes))
	told := &lines{}
	client, err := openSimClient(soon(t), Options{Logger: slog.New(slog.NewTextHandler(told, nil))}, way.dial)
	require.NoError(t, err)
	defer func() {
		require.NoError(t, client.Close())
		way.cut()
		way.Served.Wait()
	}()

	leader := c.leader()
	lost := slices.DeleteFunc(c.ids(), func(id uint64) bool { return id == leader || id == h.Session().ID().Replica })[:3] // the holder may have come to lead
	c.closeNodes(lost[0])
	all(HealthDegraded, 4, 1)
	c.closeNodes(lost[1])
	all(HealthCritical, 3, 0)
	missed := func(id uint64) int { return logs[id].count("replica lost") - logs[id].count("replica back") }
	eventually(t, "each loss is in each log", func() bool {
		return !slices.ContainsFunc(c.ids(), func(id uint64) bool { return missed(id) != 2 })
	})
	c.closeNodes(lost[2])
	all(HealthNoMajority, 2, 0)
	c.awaitNoQuorum(c.ids()...)

	for _, id := range c.ids() {
		n := c.node(id)
		eventually(t, "it is in the log", func() bool {
			return logs[id].has("level=WARN", "nothing can be locked", "2 of 5 voters reachable", c.options[lost[2]].Address)
		})
		require.Less(t, logs[id].count("nothing can be locked"), 5, "at growing intervals")
		_, err := n.Describe(shortly(t, 100*time.Millisecond), "held")
		require.ErrorIs(t, err, ErrNoQuorum)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		missing := new(NoQuorumError)
		require.ErrorAs(t, err, &missing)
		require.Equal(t, 2, missing.Health.Reachable, err)
		require.ErrorContains(t, err, fmt.Sprintf("replica %d at %s", lost[0], c.options[lost[0]].Address))

		stale := AllowStale(soon(t))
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

	eventually(t, "the client is told too", func() bool {
		s := client.Status()
		return !s.Ready && strings.Contains(s.Health.Summary, "2 of 5 voters reachable; ")
	})
	eventually(t, "it is in the client's log", func() bool { return told.has("level=WARN", "nothing can be locked", "2 of 5 voters reachable; ") })
	_, err = client.Acquire(shortly(t, time.Second), "free")
	missing := new(NoQuorumError)
	require.ErrorAs(t, err, &missing)
	require.ErrorContains(t, err, c.options[lost[0]].Address)

	up := c.ids()
	c.openNodes(lost...)
	all(HealthOK, 5, 2)
	eventually(t, "the client is well again", func() bool { return client.Status().Health.Level == HealthOK })
	eventually(t, "and says so", func() bool { return told.has("a majority answers again") })
	require.LessOrEqual(t, told.count(), 12, "%s", told)
	for _, id := range up {
		eventually(t, "they are back", func() bool { return missed(id) == 0 }) // the third too, if it came late
		eventually(t, "the recovery is in the log", func() bool { return logs[id].has("a majority answers again") })
		require.Zero(t, logs[id].count("engine="), "an operator can do nothing with it")
	}
}

// Replicas whose links with the leader work one way only are not well, and neither is the cluster.
func TestHealthWithLinksThatWorkOneWay(t *testing.T) {
	skipSlow(t)
	c := newCluster(t, brisk)
	var leader uint64
	var others []uint64
	cut := func() {
		c.faults.Heal()
		leader, others = c.roles()
		c.faults.CutOneWay(others[0], leader)
		c.faults.CutOneWay(leader, others[1])
	}
	are := func(level HealthLevel, replicas ...uint64) bool {
		return !slices.ContainsFunc(replicas, func(id uint64) bool { return c.node(id).Status().Health.Level != level })
	}
	cut()
	eventually(t, "the mute one and the deaf one are not well", func() bool {
		if now, _ := XEngine(c.node(others[2]), 0).Leader(); now != leader {
			cut() // their links with another leader work
		}
		return are(HealthNoMajority, others[:2]...) && are(HealthCritical, leader, others[2], others[3])
	})
	c.faults.Heal()
	eventually(t, "all are well", func() bool { return are(HealthOK, c.ids()...) })
}

// A replica that is of another cluster, or was bootstrapped in another way, and one that nobody has added: both sides
// say so, and the error that its program gets.
func TestStrangersAreNamed(t *testing.T) {
	for name, tt := range map[string]struct {
		change      func(*Options)
		here, there []string // in the logs of the stranger, and of a member
		err         string
	}{
		"another cluster": {func(o *Options) { o.Cluster = "other" },
			[]string{"a peer refuses this replica", "this is cluster"}, []string{"connection refused", "this is cluster"}, "this is cluster"},
		"other groups": {func(o *Options) { o.Groups = 3 },
			nil, []string{"connection refused", "bootstrapped with 1 groups, and replica 3 with 3"}, "bootstrapped with 1 groups"},
		"not added": {func(o *Options) {
			o.ReplicaID, o.Contacts, o.Members, o.Join = 4, map[uint64]string{1: o.Members[1], 2: o.Members[2]}, nil, true
		},
			[]string{"waiting to be added: call AddReplica(ctx, 4"}, []string{"a replica waits to be added", "replica=4"}, "waiting to be added"},
	} {
		t.Run(name, func(t *testing.T) {
			if name == "not added" {
				skipSlow(t)
			}
			logs := make(map[uint64]*lines)
			c := newClusterAt(t, freeAddresses(t, 3), brisk, loud(logs))
			c.closeNodes(3)
			o := c.options[3]
			o.Dir = t.TempDir()
			tt.change(&o)
			loud(logs)(&o)
			n, err := Open(o)
			if err == nil {
				defer n.Close()
				eventually(t, "the stranger says it", func() bool { return logs[o.ReplicaID].has(tt.here...) })
				eventually(t, "its program is told", func() bool {
					err = n.Ready(shortly(t, 100*time.Millisecond))
					return strings.Contains(fmt.Sprint(err), tt.err)
				})
			}
			require.ErrorContains(t, err, tt.err)
			eventually(t, "a member says it", func() bool { return logs[1].has(tt.there...) || logs[2].has(tt.there...) })
			goesOn(t, c.nodes)
		})
	}
}

// The loss of a slot's owner is one warning, which names the slot. The links to slots are no news for an operator.
func TestLogOfTheFastTier(t *testing.T) {
	logs := make(map[uint64]*lines)
	inFastSim(t, loud(logs), func(x *fastSim) {
		require.NoError(x.t, x.nodes[1].Close())
		<-x.hold.Done()
		_, err := x.nodes[4].Acquire(x.ctx, x.hold.Name())
		require.NoError(x.t, err)
		synctest.Wait()
		log := logs[4]
		require.Equal(x.t, 1, log.count("WARN", "session lost", fmt.Sprint("slot=", x.slot)), log)
		require.Zero(x.t, log.count("client")+log.count("link")+log.count("jeopardy"), log)
	})
}

// Without a majority, calls for fast names say who is missing, and a stale read waits for no owner.
func TestFastNamesWithoutAMajority(t *testing.T) {
	inFastSim(t, unchanged, func(x *fastSim) {
		x.Cut(1, 2, 3)
		elapse(5 * time.Second)
		begun := time.Now()
		_, err := x.nodes[4].Describe(AllowStale(x.ctx), x.hold.Name())
		require.ErrorContains(x.t, err, "voters reachable")
		require.Zero(x.t, time.Since(begun))
		_, err = x.nodes[4].Acquire(x.ctx, x.hold.Name())
		require.ErrorContains(x.t, err, "voters reachable")
	})
}
