package discovery_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// Five voters survive two failures. If the voter that leaves were removed before the first dead voter, the second
// failure would leave two of four.
func TestTwoVotersFailWhileAThirdLeaves(t *testing.T) {
	testenv.SkipSlow(t)
	for _, leaderLeaves := range []bool{false, true} {
		t.Run(fmt.Sprint("leader leaves=", leaderLeaves), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := testcluster.New(t, testcluster.Discover(5)).Up()
				time.Sleep(time.Minute)
				hold := d.Add(1)[0].Hold("held")
				time.Sleep(3 * time.Second) // every instance reads the new list
				leader, followers := d.Roles()
				leaving := followers[2]
				if leaderLeaves {
					leaving = leader
				}

				time.AfterFunc(20*time.Millisecond, func() { d.Partition(followers[0]) }) // too late to prevent the retirement
				time.AfterFunc(2400*time.Millisecond, func() { d.Partition(followers[1]) })
				d.Terminate(leaving)
				time.Sleep(2 * quorumlock.DefaultSessionTTL)
				require.NoError(t, hold.Err())
			})
		})
	}
}
