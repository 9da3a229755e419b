package locktest_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

// These tests show with the real engine, whose elections take time, how clients get past ill replicas.

// holders connects clients that begin at the first of the replicas and try the others in turn. Their renewals are due at different times.
func holders(t *testing.T, c *locktest.Cluster, replicas ...uint64) (clients []*locktest.Client, holds []*quorumlock.Hold) {
	for i := range 10 {
		client, err := c.Client(soon(t), quorumlock.Options{SessionTTL: quorumlock.DefaultSessionTTL})
		require.NoError(t, err)
		client.Cut(replicas...)
		h, err := client.Acquire(soon(t), fmt.Sprint("job", i))
		require.NoError(t, err)
		clients, holds = append(clients, client), append(holds, h)
		time.Sleep(250 * time.Millisecond)
	}
	return clients, holds
}

func TestClientsOutliveTheLeaderAndAnother(t *testing.T) {
	t.Parallel()
	for name, ill := range map[string]func(c *locktest.Cluster, leader, other uint64){
		"frozen":             func(c *locktest.Cluster, leader, other uint64) { c.Pause(leader); c.Pause(other) },
		"cut off":            func(c *locktest.Cluster, leader, other uint64) { c.Isolate(leader); c.Isolate(other) },
		"frozen and cut off": func(c *locktest.Cluster, leader, other uint64) { c.Pause(leader); c.Isolate(other) },
	} {
		t.Run(name, func(t *testing.T) {
			if name != "frozen and cut off" {
				testenv.SkipSlow(t)
			}
			synctest.Test(t, func(t *testing.T) {
				c := newSimulatedCluster(t, locktest.Config{Options: productionTimeouts})
				leader, err := c.Leader(soon(t))
				require.NoError(t, err)
				other := leader%5 + 1
				_, holds := holders(t, c, leader, other, leader, other, other%5+1)
				ill(c, leader, other)
				least := time.Hour
				for range 160 {
					time.Sleep(50 * time.Millisecond)
					for _, h := range holds {
						require.NoError(t, h.Err())
						least = min(least, h.Remaining())
					}
				}
				t.Logf("least trust left: %v", least)
				c.Heal()
			})
		})
	}
}

func TestElectionMovesNoClient(t *testing.T) {
	t.Parallel()
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := newSimulatedCluster(t, locktest.Config{Options: productionTimeouts})
		leader, err := c.Leader(soon(t))
		require.NoError(t, err)
		follower := leader%5 + 1
		clients, _ := holders(t, c, follower, follower%5+1)
		c.Pause(leader)
		for range 100 {
			time.Sleep(50 * time.Millisecond)
			require.True(t, c.Node(follower).Status().Ready)
			for _, client := range clients {
				require.Equal(t, follower, client.Status().Link)
			}
		}
		c.Heal()
	})
}
