package discovery_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// linkerd/linkerd2#10379: once its pod is deleted, a sidecar keeps the open connections and takes no new ones.
func TestUpdateWithDrainingSidecars(t *testing.T) {
	testenv.SkipSlow(t)
	const minReady, preStop = 15 * time.Second, 5 * time.Second
	for _, pods := range []int{1, 2, 3} {
		for _, order := range []string{"leader first", "leader last"} {
			t.Run(fmt.Sprint(pods, " pods, ", order), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					d := testcluster.New(t, testcluster.Discover(pods)).Up().Settle()
					leader, followers := d.Roles()
					old := append(followers, leader)
					if order == "leader first" {
						old = append([]*testcluster.Node{leader}, followers...)
					}
					next := d.Add(1)[0]
					holder, kept := next, next.Hold("kept")
					for i, in := range old {
						requireProbePasses(next, 10*time.Second)
						time.Sleep(minReady)
						in.Hold(in.Name)
						in.Host.SetRoundTrip(2 * time.Millisecond)
						in.Host.Drain()
						if i < pods-1 {
							next = d.Add(1)[0]
						}
						time.Sleep(preStop)
						require.Less(t, d.Terminate(in), 2*time.Second, in.Name)
						_, err := holder.TryAcquire(testenv.Within(t, time.Second), in.Name)
						require.NoError(t, err)
					}
					d.AwaitHealthy(time.Minute)
					require.NoError(t, kept.Validate(testenv.Within(t, time.Second)))
				})
			})
		}
	}
}
