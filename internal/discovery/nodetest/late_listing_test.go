package discovery_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// The kubelet reports the address of a pod only after it has started the pod's containers (kubernetes#85966).
// Two such pods get their votes. The first pod is then cut off, and its cache still has the list without them.
func TestVotersThatWereListedLateAreNotTakenForEnded(t *testing.T) {
	testenv.SkipSlow(t)
	for _, hasAddress := range []bool{false, true} {
		t.Run(fmt.Sprint("Address=", hasAddress), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := testcluster.New(t, testcluster.Discover(1)).Up()
				first := d.Running()[0]
				late := []*testcluster.Node{d.Schedule(), d.Schedule()}
				d.List.Change(func([]string) []string { return []string{first.Address} })
				for _, in := range late {
					if hasAddress {
						in.Options.Address = in.Address
					}
					in.Start()
				}
				time.Sleep(time.Minute)

				cacheExpires := time.Now().Add(30 * time.Second)
				d.List.Change(func(listed []string) []string { return slices.Concat(listed, testcluster.Addresses(late...)) })
				d.AwaitHealthy(10 * time.Second)
				hold := late[0].Hold("invoice")
				d.Partition(first)
				d.List.AnswerWith(func(asker *testcluster.Node) ([]string, error) {
					if asker == first && time.Now().Before(cacheExpires) {
						return []string{first.Address}, nil
					}
					return d.List.At(time.Now()), nil
				})

				_, err := first.Acquire(testenv.Within(t, time.Minute), "invoice")
				require.ErrorIs(t, err, context.DeadlineExceeded)
				require.NoError(t, hold.Err())
			})
		})
	}
}

// The old pod of a Deployment of one has handed over its vote. A cache then answers with the list from before the update.
func TestOnlyVoterThatWasListedLateKeepsItsLocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(1)).Up()
		old, next := d.Running()[0], d.Schedule()
		d.List.Change(func([]string) []string { return []string{old.Address} })
		next.Start()
		time.Sleep(time.Minute)

		cacheExpires := time.Now().Add(30 * time.Second)
		d.List.Change(func(listed []string) []string { return append(listed, next.Address) })
		hold := next.Hold("invoice")
		d.Terminate(old)
		d.List.AnswerWith(func(*testcluster.Node) ([]string, error) {
			if time.Now().Before(cacheExpires) {
				return []string{old.Address}, nil
			}
			return d.List.At(time.Now()), nil
		})
		time.Sleep(40 * time.Second)
		require.NoError(t, hold.Err())
	})
}
