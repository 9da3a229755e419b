package election_test

import (
	"bytes"
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/cluster/backup"
	"github.com/quorumlock/quorumlock/internal/jobs/cron"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/state/cronmark"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

func storeRegisters(t *testing.T, n *quorumlock.Node, prefix, suffix string, count int) {
	const workers = 512
	var storing sync.WaitGroup
	for w := range workers {
		storing.Go(func() {
			for i := w; i < count; i += workers {
				_, err := n.ClaimTick(t.Context(), fmt.Sprintf("%s%06d%s", prefix, i, suffix), 1)
				assert.NoError(t, err)
			}
		})
	}
	storing.Wait()
}

func withOneReplica(t *testing.T, groups int, test func(t *testing.T, c *locktest.Cluster, n *quorumlock.Node)) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := locktest.New(t, locktest.Config{Replicas: 1, Seed: testenv.Seed(t), Options: func(o *quorumlock.Options) { o.Groups = groups }})
		test(t, c, c.Node(1))
	})
}

func TestEvictionDoesNotWalkAStaleList(t *testing.T) {
	withOneReplica(t, 1, func(t *testing.T, c *locktest.Cluster, n *quorumlock.Node) {
		const marks = 3000
		storeRegisters(t, n, "other/", cronmark.Upcoming, marks)
		fillTo := quorumlock.MaxJobs - marks
		storeRegisters(t, n, "tenant/", "", fillTo)
		client, err := c.Client(t.Context(), quorumlock.Options{})
		require.NoError(t, err)
		_, err = client.ClaimTick(t.Context(), "first", 1)
		require.NoError(t, err)
		storeRegisters(t, n, "new/", "", marks-100)

		client.Delay(5 * time.Millisecond)
		began := time.Now()
		_, err = client.ClaimTick(t.Context(), "second", 1)
		require.NoError(t, err)
		require.Less(t, time.Since(began), time.Second)
	})
}

func TestEvictionOfTheLastMarkByTwoClaimsOfOneJob(t *testing.T) {
	withOneReplica(t, 1, func(t *testing.T, _ *locktest.Cluster, n *quorumlock.Node) {
		storeRegisters(t, n, "tenant/", "", quorumlock.MaxJobs-1)
		storeRegisters(t, n, "other/", cronmark.Upcoming, 1)
		var claims sync.WaitGroup
		for range 3 {
			claims.Go(func() {
				_, err := n.ClaimTick(t.Context(), "new", 1)
				assert.NoError(t, err)
			})
		}
		claims.Wait()
	})
}

func TestRestoreWithoutRoomForOptionalMarks(t *testing.T) {
	withOneReplica(t, 2, func(t *testing.T, _ *locktest.Cluster, n *quorumlock.Node) {
		for _, mark := range []string{"", cronmark.Schedule, cronmark.Succeeded, cronmark.Upcoming} {
			storeRegisters(t, n, "job/", mark, 17_000)
		}
		var saved bytes.Buffer
		require.NoError(t, n.Admin().Backup(t.Context(), &saved))
		_, err := backup.Read(testenv.InFile(t, saved.Bytes()), 1)
		require.NoError(t, err)
	})
}

// The process loses the job's lock while it lists the registers for the job's first claim.
func TestEvictionThatIsInterruptedDropsNoRun(t *testing.T) {
	testenv.SkipSlow(t)
	withJob(t, func(t *testing.T, x *simtest.Sim, j *cronJob, nodes []*quorumlock.Node) {
		listing := make(chan struct{}, 1)
		caller := &link.Caller{MaxClients: 10, Authorize: func(ctx context.Context, verb, name string) error {
			if verb == link.VerbList && name == "" {
				select {
				case listing <- struct{}{}:
				default:
				}
				time.Sleep(time.Second)
			}
			return nil
		}}
		var serving sync.WaitGroup
		defer serving.Wait()
		client, _ := connect(t, func(context.Context) (link.Stream, error) {
			return simtest.DialRemote(t.Context(), x.Node(4), caller, &serving)
		}, 0)
		defer client.Close()
		defer j.start(eachMinute, nil, client)()
		advanceTo(20)
		storeRegisters(t, nodes[0], "other/", cronmark.Upcoming, 100)
		storeRegisters(t, nodes[0], "tenant/", "", quorumlock.MaxJobs-101)
		<-listing
		lock, err := nodes[0].Describe(t.Context(), "report"+cron.LockSuffix)
		require.NoError(t, err)
		require.NoError(t, nodes[0].Admin().ForceRelease(t.Context(), lock.Name, lock.Holders[0].Token, quorumlock.Audit{By: "test", Reason: "test"}))
		advanceTo(130)
		require.Equal(t, []int{60, 120}, j.planned())
	})
}

func TestEvictionReportsTheEndOfItsContext(t *testing.T) {
	withOneReplica(t, 1, func(t *testing.T, c *locktest.Cluster, n *quorumlock.Node) {
		storeRegisters(t, n, "other/", cronmark.Upcoming, 100)
		storeRegisters(t, n, "tenant/", "", quorumlock.MaxJobs-100)
		client, err := c.Client(t.Context(), quorumlock.Options{})
		require.NoError(t, err)
		client.Delay(100 * time.Millisecond)
		for timeout := 50 * time.Millisecond; timeout < time.Second; timeout += 100 * time.Millisecond {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			_, err = client.ClaimTick(ctx, fmt.Sprint("new/", timeout), 1)
			cancel()
			assert.NotErrorIs(t, err, quorumlock.ErrTooManyJobs, "timeout %v", timeout)
		}
	})
}

func TestEvictionAtInstances(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := locktest.New(t, locktest.Config{Instances: 3, Seed: testenv.Seed(t)})
		storeRegisters(t, c.Node(1), "other/", cronmark.Upcoming, 300)
		storeRegisters(t, c.Node(1), "tenant/", "", quorumlock.MaxJobs-300)
		var claims sync.WaitGroup
		for _, id := range c.Replicas() {
			claims.Go(func() { storeRegisters(t, c.Node(id), fmt.Sprint("new/", id, "/"), "", 100) })
		}
		claims.Wait()
	})
}

func TestEvictionInSeveralGroups(t *testing.T) {
	withOneReplica(t, 2, func(t *testing.T, _ *locktest.Cluster, n *quorumlock.Node) {
		storeRegisters(t, n, "other/", cronmark.Upcoming, 4000)
		storeRegisters(t, n, "tenant/", "", 2*quorumlock.MaxJobs-2000)
	})
}

// One survivor of a lost majority still has the optional marks, and another has the registers that took their room.
func TestEvictionBeforeAFoundingLosesNoRegister(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := locktest.New(t, locktest.Config{Instances: 5, Seed: testenv.Seed(t)})
		voters, err := c.Voters(t.Context())
		require.NoError(t, err)
		require.Len(t, voters, 5)
		n := c.Node(1)
		storeRegisters(t, n, "other/", cronmark.Upcoming, 10)
		storeRegisters(t, n, "tenant/", "", quorumlock.MaxJobs-11)
		storeRegisters(t, n, "weekly/", "", 1)
		time.Sleep(time.Second)
		c.Isolate(2)
		storeRegisters(t, n, "new/", "", 5)
		time.Sleep(time.Second)
		require.NoError(t, c.Crash(3, 4, 5))
		time.Sleep(5 * time.Second) // so that no leader brings the isolated voter up to date
		require.NoError(t, c.Remove(t.Context(), 3, 4, 5))
		c.Heal()
		time.Sleep(3 * time.Minute)

		jobs, err := n.Jobs(simtest.Soon(t), "weekly/")
		require.NoError(t, err)
		assert.Len(t, jobs, 1)
		won, err := n.ClaimTick(simtest.Soon(t), "weekly/000000", 1)
		require.NoError(t, err)
		require.False(t, won, "both survivors knew this tick")
	})
}
