package discovery_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// The old instances host all five replicas, so the new instance is ready without one. Then a second cache answers with
// the list from before the update, until the last voter has begun to wait.
func TestLocksSurviveAnUpdateWhileTheListGoesBackInTime(t *testing.T) {
	testenv.SkipSlow(t)
	for name, tt := range map[string]struct {
		misleadsAll bool
		delay       time.Duration // from the first older answer to the shutdown
	}{
		"for the old instances":    {false, 3 * time.Second},
		"for all instances":        {true, 3 * time.Second},
		"long before the shutdown": {true, 15 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := testcluster.New(t, testcluster.Discover(5)).Up()
				time.Sleep(time.Minute)
				old := d.Running()
				requireHeld := holdBoth(d.Add(1)[0])
				time.Sleep(3 * time.Second) // every instance reads the new list
				d.List.AnswerWith(func(in *testcluster.Node) ([]string, error) {
					if tt.misleadsAll || slices.Contains(old, in) {
						return testcluster.Addresses(old...), nil
					}
					return d.List.At(time.Now()), nil
				})
				time.Sleep(tt.delay)

				time.AfterFunc(3*time.Second, func() { d.List.AnswerWith(nil) })
				d.Terminate(old...)
				d.AwaitHealthy(time.Minute)
				requireHeld()
			})
		})
	}
}

// An instance without a replica reports only to the leader, once a second. The old instances stop in less time than that,
// so the last voter may not have heard from the hidden instance itself.
func TestNewLeaderWaitsForAnInstanceThatAnOlderAnswerHides(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(5)).Up()
		old := d.Running()
		hidden := d.Add(1)[0]
		hold := hidden.Hold("report")
		d.List.AnswerWith(func(*testcluster.Node) ([]string, error) { return testcluster.Addresses(old...), nil })
		time.Sleep(15 * time.Second) // the followers forget the hidden instance

		leader, _ := d.Roles()
		heal := d.Partition(hidden) // so that its next report certainly comes late
		time.AfterFunc(1500*time.Millisecond, heal)
		time.AfterFunc(3*time.Second, func() { d.List.AnswerWith(nil) })
		d.Terminate(leader)
		d.Terminate(d.Except(hidden)...)
		d.AwaitHealthy(time.Minute)
		require.NoError(t, hold.Validate(testenv.Within(t, time.Minute)))
	})
}

// The successor's list names a deleted pod, so the successor cannot adopt the cluster of one yet.
func TestLastVoterWaitsForASuccessorThatAnOlderAnswerHides(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(1)).Up()
		old := d.Running()[0]
		id := old.Status().ClusterID
		next := d.Schedule()
		deleted := d.Schedule()
		answerOldWith := func(listed ...*testcluster.Node) {
			d.List.AnswerWith(func(in *testcluster.Node) ([]string, error) {
				if in == old {
					return testcluster.Addresses(listed...), nil
				}
				return testcluster.Addresses(old, next, deleted), nil
			})
		}
		answerOldWith(old, next)
		next.Start()
		d.Delete(deleted)
		time.Sleep(3 * time.Second) // old reads its list
		answerOldWith(old)
		time.Sleep(3 * time.Second)

		time.AfterFunc(2*time.Second, func() { d.List.AnswerWith(nil) })
		d.Terminate(old)
		require.NoError(t, next.Ready(testenv.Within(t, time.Minute)))
		require.Equal(t, id, next.Status().ClusterID, "a new cluster has none of the locks")
	})
}
