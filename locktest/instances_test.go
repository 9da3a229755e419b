package locktest_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

func add(t *testing.T, c *locktest.Cluster) uint64 {
	t.Helper()
	id, err := c.Add()
	require.NoError(t, err)
	return id
}

// lose crashes and removes instances.
func lose(t *testing.T, c *locktest.Cluster, ids ...uint64) {
	t.Helper()
	require.NoError(t, c.Crash(ids...))
	require.NoError(t, c.Remove(soon(t), ids...))
}

// The first cluster has no lease to wait for, however long the TTL is.
func TestInstancesChooseTheirVoters(t *testing.T) {
	t.Parallel()
	for size, want := range map[int]int{1: 1, 2: 1, 4: 3, 7: 5} {
		inBubble(t, fmt.Sprint(size), func(t *testing.T) {
			if size > 4 {
				testenv.SkipSlow(t)
			}
			start := time.Now()
			c := locktest.New(t, locktest.Config{Instances: size, Options: lasting})
			require.Less(t, time.Since(start), 3*time.Second)
			voters, err := c.Voters(soon(t))
			require.NoError(t, err)
			require.Len(t, voters, want)
			require.Len(t, c.Replicas(), size)
			for _, id := range c.Replicas() {
				require.Equal(t, !c.Node(id).Status().Client, slices.Contains(voters, id), "instance %d", id)
				client, err := c.Client(soon(t), quorumlock.Options{})
				require.NoError(t, err)
				client.Cut(id, voters[0])
				acquire(t, client.Node, fmt.Sprint(id))
			}
			claimed, err := c.Node(1).ClaimTime(soon(t), "job", time.Now())
			require.NoError(t, err)
			require.True(t, claimed)
		})
	}
}

func TestRollingUpdateKeepsTheCluster(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSimulatedCluster(t, locktest.Config{Instances: 3})
		client, err := c.Client(soon(t), quorumlock.Options{})
		require.NoError(t, err)
		kept, cluster := acquire(t, client.Node, "kept"), c.Node(1).Status().ClusterID
		for _, old := range c.Replicas() {
			held, next := acquire(t, c.Node(old), fmt.Sprint(old)), c.Node(add(t, c))
			require.NoError(t, next.Ready(soon(t)))
			require.NoError(t, c.Remove(soon(t), old))
			_, err := next.TryAcquire(soon(t), held.Name())
			require.NoError(t, err, "Shutdown frees a lock at once")
		}
		require.Equal(t, []uint64{4, 5, 6}, c.Replicas())
		require.Equal(t, c.Replicas(), awaitVoters(t, c, 3))
		require.Equal(t, cluster, c.Node(6).Status().ClusterID)
		require.NoError(t, kept.Validate(soon(t)))
	})
}

func TestInstancesReplaceAVoter(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*testing.T, *locktest.Cluster, uint64){
		"crash": func(t *testing.T, c *locktest.Cluster, leader uint64) { lose(t, c, leader) },
		"failed disk": func(t *testing.T, c *locktest.Cluster, leader uint64) {
			own := acquire(t, c.Node(leader), "own")
			<-c.FailDisk(leader)
			require.NoError(t, own.Validate(soon(t)), "the program goes on")
		},
	} {
		inBubble(t, name, func(t *testing.T) {
			c := newSimulatedCluster(t, locktest.Config{Instances: 4})
			leader, err := c.Leader(soon(t))
			require.NoError(t, err)
			others, err := c.Followers(soon(t))
			require.NoError(t, err)
			var holds []*quorumlock.Hold
			for _, id := range others {
				holds = append(holds, acquire(t, c.Node(id), fmt.Sprint(id)))
			}
			end(t, c, leader)
			require.Equal(t, others, awaitVoters(t, c, 3))
			for _, h := range holds {
				require.NoError(t, h.Validate(soon(t)))
			}
		})
	}
}

func TestRestartedMajorityResumesUnlessItCrashed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSimulatedCluster(t, locktest.Config{Instances: 3})
		held := acquire(t, c.Node(1), "x")
		time.Sleep(time.Second)
		require.NoError(t, c.Restart(2, 3))
		require.NoError(t, held.Validate(soon(t)))

		cluster := c.Node(1).Status().ClusterID
		require.NoError(t, c.Crash(2, 3))
		require.NoError(t, c.Restart(2, 3))
		require.Greater(t, acquireAnew(t, c.Node(1), "x").Token(), held.Token())
		require.ErrorIs(t, held.Err(), quorumlock.ErrLost)
		require.NotEqual(t, cluster, c.Node(1).Status().ClusterID)
	})
}

func TestLostMajorityInRealTime(t *testing.T) {
	t.Parallel()
	testenv.SkipRealTime(t)
	c := newCluster(t, locktest.Config{Instances: 3})
	held := acquireAnew(t, c.Node(1), "x")
	lose(t, c, 2, 3)
	require.Greater(t, acquireAnew(t, c.Node(1), "x").Token(), held.Token())
	require.ErrorIs(t, held.Err(), quorumlock.ErrLost)
}

func TestFoundingWaitsForTheGracePeriod(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		options     func(*quorumlock.Options)
		least, most time.Duration
	}{
		"default":    {nil, 3 * time.Second, 7 * time.Second},
		"short TTL":  {func(o *quorumlock.Options) { o.SessionTTL = 1500 * time.Millisecond }, 3 * time.Second, 7 * time.Second},
		"long TTL":   {func(o *quorumlock.Options) { o.SessionTTL = 20 * time.Second }, 20 * time.Second, 24 * time.Second},
		"production": {productionTimeouts, 95 * time.Second, 110 * time.Second}, // the lost voters are younger than a cached answer, and get 65 s to stop
	} {
		inBubble(t, name, func(t *testing.T) {
			if tt.options != nil {
				testenv.SkipSlow(t)
			}
			c := newSimulatedCluster(t, locktest.Config{Instances: 3, Options: tt.options})
			held, lost := acquire(t, c.Node(2), "x"), time.Now()
			lose(t, c, 2, 3)
			require.Greater(t, acquireAnew(t, c.Node(1), "free").Token(), held.Token())
			t.Log(time.Since(lost))
			require.WithinRange(t, time.Now(), lost.Add(tt.least), lost.Add(tt.most))
			claimed, err := c.Node(1).ClaimTime(soon(t), "job", lost.Add(tt.least))
			require.NoError(t, err)
			require.False(t, claimed, "the runs of an outage are skipped")
		})
	}
}

// acquireAnew is acquire across a founding, which ends the sessions of pending calls.
func acquireAnew(t *testing.T, n *quorumlock.Node, name string) *quorumlock.Hold {
	t.Helper()
	for ctx := soon(t); ; {
		if h, err := n.Acquire(ctx, name); !errors.Is(err, quorumlock.ErrSessionExpired) {
			require.NoError(t, err)
			return h
		}
	}
}

// The founder's grace period is shorter than the time that Remaining has promised to the holder.
func TestFoundingKeepsALongerLease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSimulatedCluster(t, locktest.Config{Instances: 2, Options: func(o *quorumlock.Options) {
			if o.ReplicaID == 2 {
				o.SessionTTL = 10 * time.Second
			}
		}})
		held := acquire(t, c.Node(2), "x")
		promised := time.Now().Add(held.Remaining())
		require.Equal(t, []uint64{1}, awaitVoters(t, c, 1))
		require.NoError(t, c.Crash(1))
		require.NoError(t, c.Restart(1))
		acquire(t, c.Node(1), "x")
		require.ErrorIs(t, held.Err(), quorumlock.ErrLost)
		require.GreaterOrEqual(t, time.Now(), promised)
	})
}

// No instance survives to tell of the client, so only the grace period protects its locks.
func TestFoundingOutlastsAClient(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSimulatedCluster(t, locktest.Config{Instances: 1, Options: func(o *quorumlock.Options) {
			if o.SessionTTL = 1500 * time.Millisecond; o.ReplicaID == 1 {
				lasting(o)
			}
		}})
		const tooLong = locktest.DefaultSessionTTL + time.Millisecond
		_, err := c.Client(soon(t), quorumlock.Options{SessionTTL: tooLong})
		require.ErrorContains(t, err, "must be at most 3s")
		client, err := c.Client(soon(t), quorumlock.Options{})
		require.NoError(t, err)
		_, err = client.OpenSession(soon(t), quorumlock.TTL(tooLong))
		require.ErrorIs(t, err, quorumlock.ErrOptions)

		holds := []*quorumlock.Hold{acquire(t, client.Node, "x"), acquire(t, client.Node, "fast/x")}
		client.Swallow()
		lose(t, c, 1)
		next := c.Node(add(t, c))
		for _, h := range holds {
			require.Greater(t, acquire(t, next, h.Name()).Token(), h.Token())
			require.ErrorIs(t, h.Err(), quorumlock.ErrLost)
		}
		client.Heal()
		acquireAnew(t, client.Node, "y")
	})
}

func TestListedMajorityPreventsAFounding(t *testing.T) {
	t.Parallel()
	for name, silence := range map[string]func(*testing.T, *locktest.Cluster){
		"crash":     func(t *testing.T, c *locktest.Cluster) { require.NoError(t, c.Crash(2, 3)) },
		"partition": func(_ *testing.T, c *locktest.Cluster) { c.Partition([]uint64{2, 3}) },
	} {
		inBubble(t, name, func(t *testing.T) {
			if name == "crash" {
				testenv.SkipSlow(t)
			}
			c := newSimulatedCluster(t, locktest.Config{Instances: 3})
			silence(t, c)
			added := c.Node(add(t, c))
			_, err := added.Acquire(testenv.Within(t, time.Duration(testenv.Sized(t, 15, 7))*time.Second), "x")
			require.ErrorIs(t, err, quorumlock.ErrNoQuorum)
			require.ErrorContains(t, err, "every address in the discovery list must respond")
			lose(t, c, 2, 3)
			acquire(t, added, "x")
		})
	}
}

func TestBadConfig(t *testing.T) {
	t.Parallel()
	discover := func(o *quorumlock.Options) { o.Discover = func(context.Context) ([]string, error) { return nil, nil } }
	peers := func(o *quorumlock.Options) { o.Peers = []string{o.Address} }
	mixedTimeouts := func(o *quorumlock.Options) { o.ElectionTimeout += time.Duration(o.ReplicaID) * time.Millisecond }
	for want, confs := range map[string][]locktest.Config{
		"leave it nil and set Config.Instances":  {{Options: discover}, {Instances: 1, Options: discover}},
		"leave it empty and set Config.Replicas": {{Options: peers}, {Instances: 1, Options: peers}},
		"must change neither":                    {{Instances: 1, Options: func(o *quorumlock.Options) { o.Dir = "" }}},
		"Config.Instances is -1":                 {{Instances: -1}},
		"Config.Replicas is -1":                  {{Replicas: -1}},
		"must be the same at all instances":      {{Instances: 2, Options: mixedTimeouts}},
		"set only one":                           {{Instances: 3, Replicas: 3}},
	} {
		for _, conf := range confs {
			_, err := locktest.Open(soon(t), conf)
			require.ErrorContains(t, err, want)
		}
	}
}

func TestErrorsOfAddAndRemove(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		fixed := newSimulatedCluster(t, locktest.Config{Replicas: 1})
		_, err := fixed.Add()
		require.ErrorContains(t, err, "set Config.Instances")
		require.ErrorContains(t, fixed.Remove(soon(t), 1), "set Config.Instances")

		c := newSimulatedCluster(t, locktest.Config{Instances: 3, Options: func(o *quorumlock.Options) {
			if o.ReplicaID == 4 {
				o.Groups = -1
			}
		}})
		_, err = c.Add()
		require.ErrorIs(t, err, quorumlock.ErrOptions)
		require.Panics(t, func() { _ = c.Remove(soon(t), 9) })
		require.NoError(t, c.Node(3).Shutdown(soon(t)))
		require.NoError(t, c.Remove(soon(t), 3), "the program has shut down by itself")
		require.NoError(t, c.Remove(soon(t), 3))
		require.ErrorContains(t, c.Restart(3), "was removed")

		acquire(t, c.Node(2), "x")
		c.Pause(2)
		require.ErrorIs(t, c.Remove(testenv.Within(t, 100*time.Millisecond), 2), context.DeadlineExceeded)
		require.Equal(t, []uint64{1}, c.Replicas())
		require.NoError(t, c.Close())
		_, err = c.Add()
		require.ErrorIs(t, err, quorumlock.ErrClosed)
	})
}
