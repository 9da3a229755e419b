package locktest_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

func TestTokensStayBelowProduction(t *testing.T) {
	testenv.SkipRealTime(t)
	production := fencing.Token(time.Now().AddDate(-20, 0, 0).UnixMicro())
	for _, conf := range []locktest.Config{{Replicas: 1}, {Instances: 1}} {
		test := func(t *testing.T) {
			c := locktest.New(t, conf)
			for range 2 { // the restart of a sole instance starts another cluster
				hold, err := c.Node(1).Acquire(testenv.Within(t, time.Minute), "a")
				require.NoError(t, err)
				require.Less(t, hold.Token(), production)
				require.NoError(t, hold.Release(t.Context()))
				require.NoError(t, c.Restart(1))
			}
		}
		test(t)
		synctest.Test(t, test)
	}
}
