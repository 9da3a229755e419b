package election_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// withPods runs a test with more processes than wait behind a run. The last one is the newest.
func withPods(t *testing.T, count int, test func(t *testing.T, j *cronJob, pods []*quorumlock.Node)) {
	withJob(t, func(t *testing.T, x *simtest.Sim, j *cronJob, _ []*quorumlock.Node) {
		pods, closeAll := clients(t, x, count)
		defer closeAll()
		test(t, j, pods)
	})
}

// afterFirstRun lets the first run succeed at once. Every pod that has planned to register the job waits behind that run.
func afterFirstRun(work func(context.Context, attempt) error) func(context.Context, attempt) error {
	return func(ctx context.Context, a attempt) error {
		if a.planned == 0 {
			return nil
		}
		return work(ctx, a)
	}
}

// startEach starts a job that runs each minute in one pod after another, with a pause after each. stop ends the job in
// the given pods, in their order.
func startEach(j *cronJob, opt election.Option, pods []*quorumlock.Node, pause time.Duration) (stop func(...*quorumlock.Node)) {
	stops := make(map[*quorumlock.Node]func())
	for _, n := range pods {
		stops[n] = j.start(eachMinute, opt, n)
		simtest.Elapse(pause)
	}
	return func(pods ...*quorumlock.Node) {
		for _, n := range pods {
			stops[n]()
		}
	}
}

func nodesOf(attempts []attempt) map[*quorumlock.Node]bool {
	nodes := make(map[*quorumlock.Node]bool)
	for _, a := range attempts {
		nodes[a.node] = true
	}
	return nodes
}

// usersOfLock returns the pods that hold the job's lock or wait for it.
func usersOfLock(t *testing.T, pods []*quorumlock.Node) []*quorumlock.Node {
	lock, err := pods[0].Describe(t.Context(), "report#singleton")
	require.NoError(t, err)
	return slices.DeleteFunc(slices.Clone(pods), func(n *quorumlock.Node) bool {
		id := n.Status().ReplicaID
		waits := slices.ContainsFunc(lock.Waiters, func(w quorumlock.Waiter) bool { return w.Replica == id })
		return !waits && lock.Holders[0].Replica != id
	})
}

// Each command may be a log entry of its own.
func TestRunOnThirtyPodsCostsLittleMoreThanOnThree(t *testing.T) {
	testenv.SkipSlow(t)
	const runs = 30
	for name, opt := range map[string]election.Option{"default": nil, "AtLeastOnce": election.AtLeastOnce()} {
		commands := make(map[int]float64)
		for _, count := range []int{3, 30} {
			withPods(t, count, func(t *testing.T, j *cronJob, pods []*quorumlock.Node) {
				sent := func() (sum float64) {
					for _, n := range pods {
						sum += float64(n.Stats().Batches.Sum)
					}
					return sum
				}
				j.work = takes(3 * time.Second)
				defer j.start(election.Every(20*time.Second), opt, pods...)()
				advanceTo(59)
				before, earlier := sent(), len(j.all())
				advanceTo(59 + 20*runs)
				commands[count] = sent() - before

				attempts := j.all()[earlier:]
				require.Len(t, attempts, runs)
				require.GreaterOrEqual(t, len(nodesOf(attempts)), min(count-1, runs/4), "the runs are spread")
				for _, n := range pods {
					require.Equal(t, second(60+20*runs), statsOf(n).Due, "every pod learns of the success")
				}
			})
		}
		require.Positive(t, commands[3])
		require.LessOrEqual(t, commands[30]/commands[3], 1.5, "%s: %v", name, commands)
	}
}

func TestRetryOutlastsTheDeathsOfAllWaiters(t *testing.T) {
	withPods(t, 12, func(t *testing.T, j *cronJob, pods []*quorumlock.Node) {
		j.work = afterFirstRun(takes(time.Hour))
		defer j.start(election.Every(100*time.Second), election.AtLeastOnce(), pods...)()
		advanceTo(130)
		victims := usersOfLock(t, pods)
		require.Less(t, len(victims), len(pods))
		for _, n := range slices.Backward(victims) {
			assert.NoError(t, n.Close())
		}
		advanceTo(150)
		last := j.all()[len(j.all())-1]
		require.Equal(t, 100, last.planned)
		require.NotContains(t, victims, last.node)
	})
}

func TestRunStartsOnTimeAfterTheDeathsOfAllWaiters(t *testing.T) {
	withPods(t, 5, func(t *testing.T, j *cronJob, pods []*quorumlock.Node) {
		j.work = takes(58 * time.Second)
		defer j.start(eachMinute, nil, pods...)()
		advanceTo(110)
		victims := usersOfLock(t, pods)
		require.Len(t, victims, 3)
		simtest.Elapse(9500 * time.Millisecond) // the run has ended
		for _, n := range victims {
			assert.NoError(t, n.Close())
		}
		advanceTo(135)
		require.Equal(t, []int{60, 120}, j.planned())
		require.Equal(t, 120, j.all()[1].began)
	})
}

func TestRetriesReachThePodsThatDidNotWait(t *testing.T) {
	testenv.SkipSlow(t)
	withPods(t, 12, func(t *testing.T, j *cronJob, pods []*quorumlock.Node) {
		j.work = afterFirstRun(fails)
		defer j.start(election.Every(10*time.Minute), election.AtLeastOnce(), pods...)()
		advanceTo(1190)
		require.GreaterOrEqual(t, len(nodesOf(j.all()[8:])), 4, "the same three pods make all later retries")
	})
}

// All pods have started before the run, and most of them have never used a lock.
func TestStoppingPodFindsTheNewestAmongMany(t *testing.T) {
	withPods(t, 12, func(t *testing.T, j *cronJob, pods []*quorumlock.Node) {
		j.work = afterFirstRun(takes(time.Hour))
		j.opts = []election.Option{election.Drain(0)}
		stop := startEach(j, election.AtLeastOnce(), pods, time.Second)
		defer stop(pods...)
		advanceTo(65)
		first := j.all()[1].node
		stop(first)
		advanceTo(70)
		others := slices.DeleteFunc(slices.Clone(pods), func(n *quorumlock.Node) bool { return n == first })
		require.Len(t, j.all(), 3)
		require.Same(t, others[len(others)-1], j.all()[2].node)
	})
}

func TestNewestPodWaitsAfterANewerOneHasStopped(t *testing.T) {
	withPods(t, 12, func(t *testing.T, j *cronJob, pods []*quorumlock.Node) {
		j.work = takes(20 * time.Second)
		defer j.start(eachMinute, election.AtLeastOnce(), pods[:11]...)()
		stopNewest := j.start(eachMinute, election.AtLeastOnce(), pods[11])
		advanceTo(170)
		stopNewest()
		advanceTo(185)
		require.Contains(t, usersOfLock(t, pods), pods[10])
		advanceTo(241)
		if wasRunning := j.all()[len(j.all())-2].node == pods[10]; !wasRunning {
			require.Contains(t, usersOfLock(t, pods), pods[10], "it no longer waits for the pod that has stopped")
		}
	})
}

func TestRunsThatOverrunStaySpread(t *testing.T) {
	testenv.SkipSlow(t)
	withPods(t, 12, func(t *testing.T, j *cronJob, pods []*quorumlock.Node) {
		j.work = func(ctx context.Context, a attempt) error {
			if a.planned < 60 { // no pod waits at first
				return nil
			}
			return takes(25*time.Second)(ctx, a)
		}
		defer j.start(election.Every(20*time.Second), nil, pods...)()
		advanceTo(600)
		require.Len(t, nodesOf(j.all()[2:]), len(pods))
	})
}

// A scale-down stops the running pod and both waiters, just after the next run has become due.
func TestDueRunMeetsItsDeadlineAfterAllWaitersHaveStopped(t *testing.T) {
	withPods(t, 4, func(t *testing.T, j *cronJob, pods []*quorumlock.Node) {
		j.work = takes(time.Hour)
		j.opts = []election.Option{election.Drain(0)}
		stop := startEach(j, election.StartingDeadline(3*time.Second), pods, 0)
		defer stop(pods...)
		advanceTo(110)
		running := j.all()[0].node
		waiters := slices.DeleteFunc(usersOfLock(t, pods), func(n *quorumlock.Node) bool { return n == running })
		require.Len(t, waiters, 2)
		advanceTo(121)
		stop(append(waiters, running)...)
		advanceTo(140)
		require.Equal(t, []int{60, 120}, j.planned())
	})
}

func TestPodsThatDoNotWaitDoNotLogARunThatIsGivenUp(t *testing.T) {
	withPods(t, 12, func(t *testing.T, j *cronJob, pods []*quorumlock.Node) {
		j.work = afterFirstRun(func(ctx context.Context, a attempt) error {
			return errors.Join(takes(2*time.Second)(ctx, a), errDown)
		})
		j.opts = []election.Option{election.MaxAttempts(1)}
		defer j.start(eachMinute, election.AtLeastOnce(), pods...)()
		advanceTo(61)
		users := len(usersOfLock(t, pods))
		advanceTo(80)
		require.Equal(t, users, strings.Count(j.logged(), "run given up"))
		for _, n := range pods {
			require.NotZero(t, statsOf(n).LastFailure)
		}
	})
}

func TestRunThatIsGivenUpIsLoggedAfterAllWaitersHaveStopped(t *testing.T) {
	withPods(t, 12, func(t *testing.T, j *cronJob, pods []*quorumlock.Node) {
		j.work = afterFirstRun(takes(time.Hour))
		j.opts = []election.Option{election.MaxAttempts(1)}
		stop := startEach(j, election.AtLeastOnce(), pods, 0)
		defer stop(pods...)
		advanceTo(80)
		running := j.all()[1].node
		waiters := slices.DeleteFunc(usersOfLock(t, pods), func(n *quorumlock.Node) bool { return n == running })
		stop(append(waiters, running)...)
		advanceTo(110)
		require.Contains(t, j.logged(), "run given up")
	})
}
