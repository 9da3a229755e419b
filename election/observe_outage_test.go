package election_test

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/locktest"
)

// The bounds that the comment of Observe states.
const (
	replicaForgetsWithin = 6 * time.Second
	clientForgetsWithin  = quorumlock.DefaultSessionTTL + 4*time.Second
)

// withDefaultTimeouts runs a test on simulated time, in a cluster with the timeouts of production.
func withDefaultTimeouts(t *testing.T, conf locktest.Config, test func(*testing.T, *locktest.Cluster)) {
	conf.Options = func(o *quorumlock.Options) {
		o.ElectionTimeout, o.SessionTTL = time.Second, quorumlock.DefaultSessionTTL
		o.Logger = slog.New(slog.DiscardHandler)
	}
	synctest.Test(t, func(t *testing.T) { test(t, locktest.New(t, conf)) })
}

// connectThrough returns a client that can reach only the given replicas.
func connectThrough(t *testing.T, c *locktest.Cluster, replicas ...uint64) *locktest.Client {
	client, err := c.Client(t.Context(), quorumlock.Options{SessionTTL: quorumlock.DefaultSessionTTL, Logger: slog.New(slog.DiscardHandler)})
	require.NoError(t, err)
	client.Cut(replicas...)
	return client
}

// An observation is what Observe has yielded for "lead": the values of the leaders, and "" for the zero Leader.
type observation struct {
	mu     sync.Mutex
	values []string
	err    error
}

func startObservation(ctx context.Context, n *quorumlock.Node) *observation {
	o := new(observation)
	go func() {
		for leader, err := range election.Observe(ctx, n, "lead") {
			o.mu.Lock()
			if o.err = err; err == nil {
				o.values = append(o.values, leader.Value)
			}
			o.mu.Unlock()
		}
	}()
	return o
}

// after returns the observation once d has passed.
func (o *observation) after(d time.Duration) (values []string, err error) {
	time.Sleep(d)
	synctest.Wait()
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Clone(o.values), o.err
}

func (o *observation) requireAfter(t *testing.T, d time.Duration, want ...string) {
	t.Helper()
	values, err := o.after(d)
	require.NoError(t, err)
	require.Equal(t, want, values)
}

func campaignAs(t *testing.T, n *quorumlock.Node, value string) *election.Term {
	term, err := election.Campaign(t.Context(), n, "lead", election.Value(value))
	require.NoError(t, err)
	return term
}

// The observing node holds no lock, so it has no term or session whose end it could notice.
func TestObserveForgetsTheLeaderWhileCutOff(t *testing.T) {
	replicas, instances := locktest.Config{Replicas: 3}, locktest.Config{Instances: 4}
	raftLeader := func(t *testing.T, c *locktest.Cluster) uint64 {
		id, err := c.Leader(t.Context())
		require.NoError(t, err)
		return id
	}
	follower := func(t *testing.T, c *locktest.Cluster) uint64 {
		ids, err := c.Followers(t.Context())
		require.NoError(t, err)
		return ids[0]
	}
	nonVoter := func(t *testing.T, c *locktest.Cluster) uint64 {
		voters, err := c.Voters(t.Context())
		require.NoError(t, err)
		return slices.DeleteFunc(c.Replicas(), func(id uint64) bool { return slices.Contains(voters, id) })[0]
	}
	for name, tc := range map[string]struct {
		conf     locktest.Config
		pick     func(*testing.T, *locktest.Cluster) uint64
		isClient bool // a client of the picked replica observes
		swallow  bool // the client's link fails, and not its replica
		within   time.Duration
	}{
		"leading replica":         {conf: replicas, pick: raftLeader, within: replicaForgetsWithin},
		"following replica":       {conf: replicas, pick: follower, within: replicaForgetsWithin},
		"leading instance":        {conf: instances, pick: raftLeader, within: clientForgetsWithin},
		"following instance":      {conf: instances, pick: follower, within: clientForgetsWithin},
		"instance without a vote": {conf: instances, pick: nonVoter, within: clientForgetsWithin},
		"client of a minority":    {conf: replicas, pick: follower, isClient: true, within: clientForgetsWithin},
		"client of a lone leader": {conf: replicas, pick: raftLeader, isClient: true, within: clientForgetsWithin},
		"client with a dead link": {conf: replicas, pick: follower, isClient: true, swallow: true, within: clientForgetsWithin},
	} {
		t.Run(name, func(t *testing.T) {
			withDefaultTimeouts(t, tc.conf, func(t *testing.T, c *locktest.Cluster) {
				id := tc.pick(t, c)
				node, other := c.Node(id), c.Node(id%3+1)
				cut, heal := func() { c.Isolate(id) }, c.Heal
				if tc.isClient {
					client := connectThrough(t, c, id)
					node = client.Node
					heal = func() {
						c.Heal()
						client.Cut(id) // Heal has let it reach the other replicas
					}
					if tc.swallow {
						cut, heal = client.Swallow, client.Heal
					}
				}
				term := campaignAs(t, other, "old")
				seen := startObservation(t.Context(), node)
				seen.requireAfter(t, 3*time.Second, "old")

				cut()
				seen.requireAfter(t, tc.within, "old", "")
				require.NoError(t, term.Resign(t.Context()))
				require.NoError(t, campaignAs(t, other, "meanwhile").Resign(t.Context()))
				campaignAs(t, other, "new")
				heal()
				seen.requireAfter(t, 15*time.Second, "old", "", "new")

				cut()
				seen.requireAfter(t, tc.within, "old", "", "new", "")
				heal()
				seen.requireAfter(t, 15*time.Second, "old", "", "new", "", "new")
			})
		})
	}
}

func TestObserveKeepsTheLeaderThroughAFailover(t *testing.T) {
	for name, conf := range map[string]locktest.Config{"replicas": {Replicas: 3}, "instances": {Instances: 4}} {
		t.Run(name, func(t *testing.T) {
			withDefaultTimeouts(t, conf, func(t *testing.T, c *locktest.Cluster) {
				raftLeader, err := c.Leader(t.Context())
				require.NoError(t, err)
				survivors := slices.DeleteFunc(c.Replicas(), func(id uint64) bool { return id == raftLeader })
				campaignAs(t, c.Node(survivors[0]), "only")
				client := connectThrough(t, c, raftLeader)
				all := []*observation{startObservation(t.Context(), client.Node)}
				for _, id := range survivors {
					all = append(all, startObservation(t.Context(), c.Node(id)))
				}
				all[0].requireAfter(t, 3*time.Second, "only")

				require.NoError(t, c.Crash(raftLeader))
				client.Cut(survivors...)
				time.Sleep(clientForgetsWithin)
				for _, seen := range all {
					seen.requireAfter(t, 0, "only")
				}
			})
		})
	}
}

// An outage changes neither how the sequence ends, nor what a stale read shows.
func TestObserveEndsWhileCutOff(t *testing.T) {
	withDefaultTimeouts(t, locktest.Config{Replicas: 3}, func(t *testing.T, c *locktest.Cluster) {
		campaignAs(t, c.Node(2), "old")
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		canceled, closed := startObservation(ctx, c.Node(1)), startObservation(t.Context(), c.Node(1))
		canceled.requireAfter(t, time.Second, "old")
		stale := startObservation(quorumlock.AllowStale(ctx), c.Node(1))
		c.Isolate(1)
		late := startObservation(ctx, c.Node(1))
		stale.requireAfter(t, replicaForgetsWithin, "old")

		cancel()
		_, err := canceled.after(0)
		require.Equal(t, context.Canceled, err)
		values, err := late.after(0)
		require.Empty(t, values, "a first zero Leader would claim that there is none")
		require.ErrorIs(t, err, context.Canceled)
		require.ErrorIs(t, err, quorumlock.ErrNoQuorum)

		require.NoError(t, c.Crash(1))
		_, err = closed.after(0)
		require.ErrorIs(t, err, quorumlock.ErrClosed)
	})
}
