package node_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// shutDownCanceled calls Shutdown with a context that is canceled after delay, or before the call if delay is 0. It
// checks that Shutdown takes at most one more second.
func shutDownCanceled(t *testing.T, n *quorumlock.Node, delay time.Duration) error {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer time.AfterFunc(delay, cancel).Stop()
	if delay == 0 {
		cancel()
	}
	begun := time.Now()
	err := n.Shutdown(ctx)
	require.LessOrEqual(t, time.Since(begun), delay+time.Second)
	return err
}

// requireHandover shuts leaving down as shutDownCanceled does. Its locks must be free at once, and staying must keep
// its own.
func requireHandover(t *testing.T, leaving, staying *quorumlock.Node, delay time.Duration) {
	t.Helper()
	var kept []*quorumlock.Hold
	tiers := []string{"", quorumlock.FastPrefix}
	for _, tier := range tiers {
		simtest.Acquired(t, leaving, tier+"released")
		kept = append(kept, simtest.Acquired(t, staying, tier+"kept"))
	}
	term, err := election.Campaign(simtest.Soon(t), leaving, "singleton")
	require.NoError(t, err)
	go func() { // the leader's work obeys its term
		<-term.Done()
		_ = term.Resign(t.Context())
	}()

	require.NoError(t, shutDownCanceled(t, leaving, delay))

	beforeAnElection := testenv.Within(t, quorumlock.DefaultElectionTimeout*3/4)
	_, err = election.Campaign(beforeAnElection, staying, "singleton")
	require.NoError(t, err)
	for i, tier := range tiers {
		_, err := staying.TryAcquire(beforeAnElection, tier+"released")
		require.NoError(t, err)
		require.NoError(t, kept[i].Validate(beforeAnElection))
	}
}

func TestShutdownHandsOverAfterItsContextHasEnded(t *testing.T) {
	testenv.SkipSlow(t)
	const roundTrip = 2 * time.Millisecond
	deployments := []testcluster.Deployment{
		testcluster.Discover(2), testcluster.Discover(3), testcluster.Discover(4), testcluster.Discover(5), testcluster.Peers(3),
	}
	for _, deployment := range deployments {
		for _, role := range []string{"leader", "follower"} {
			for _, delay := range []time.Duration{0, roundTrip / 2} {
				t.Run(fmt.Sprintf("%T(%[1]v)/%s/%v", deployment, role, delay), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						c := testcluster.New(t, deployment).Up()
						c.Each(func(n *testcluster.Node) { n.Host.SetRoundTrip(roundTrip) })
						leaving, followers := c.Roles()
						if role == "follower" {
							leaving = followers[0]
						}
						requireHandover(t, leaving.Node, c.Except(leaving)[0].Node, delay)
					})
				})
			}
		}
	}
}

// The leader would rather wait for the new pod, which may be a better voter. But that pod does not respond.
func TestShutdownWithAnEndedContextWaitsForNoBetterVoter(t *testing.T) {
	testenv.SkipSlow(t)
	for _, role := range []string{"leader", "follower"} {
		t.Run(role, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := testcluster.New(t, testcluster.Discover(3)).Up()
				leaving, followers := c.Roles()
				if role == "follower" {
					leaving = followers[0]
				}
				pod := c.Schedule()
				listener, err := pod.Host.Listen(pod.Address)
				require.NoError(t, err)
				defer func() { _ = listener.Close() }()
				fromLeader, err := listener.Accept()
				require.NoError(t, err)
				defer func() { _ = fromLeader.Close() }()
				requireHandover(t, leaving.Node, c.Except(leaving)[0].Node, 0)
			})
		})
	}
}

func TestClientReleasesItsLocksAfterItsContextHasEnded(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, _ *simtest.Links, client func() *quorumlock.Node) {
		requireHandover(t, client(), client(), 0)
	})
}

func TestClientWithoutAnAnswerKeepsToTheExtraSecond(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		n := client()
		simtest.Acquired(t, n, "job")
		l.Way.SetFaults(lab.Faults{Drop: [2]bool{true, true}})
		require.ErrorIs(t, shutDownCanceled(t, n, 0), context.Canceled)
	})
}

func TestFailedHandoverKeepsToTheExtraSecond(t *testing.T) {
	testenv.SkipSlow(t)
	for _, deployment := range []testcluster.Deployment{testcluster.Discover(3), testcluster.Peers(3)} {
		for _, fault := range []string{"partition", "hung disks"} {
			for _, delay := range []time.Duration{0, 300 * time.Millisecond} {
				t.Run(fmt.Sprintf("%T/%s/%v", deployment, fault, delay), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						c := testcluster.New(t, deployment)
						var disks []*lab.FailingDisk
						c.Configure = func(o *quorumlock.Options) {
							disk := lab.NewFailingDisk(lab.MachineDisk)
							probe.Overrides(o).Platform.Disk = disk
							disks = append(disks, disk)
						}
						leader, _ := c.Up().Roles()
						leader.Hold("job")
						if fault == "partition" {
							c.Partition(leader)
						} else {
							for _, disk := range disks {
								defer disk.HangSyncs()()
							}
						}
						err := shutDownCanceled(t, leader.Node, delay)
						require.ErrorIs(t, err, context.Canceled)
						require.NotErrorIs(t, err, context.DeadlineExceeded)
						require.ErrorIs(t, leader.Status().Err, quorumlock.ErrClosed)
					})
				})
			}
		}
	}
}
