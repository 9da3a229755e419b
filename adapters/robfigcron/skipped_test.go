package robfigcron

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/robfig/cron/v3"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/locktest"
)

func TestRunWhoseLockIsRefusedIsCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := locktest.New(t, locktest.Config{Instances: 1, Options: func(o *quorumlock.Options) {
			o.Quotas = []quorumlock.Quota{{Prefix: "billing/", Holds: 1}}
		}}).Node(1)
		_, err := node.Acquire(t.Context(), "billing/other")
		require.NoError(t, err)
		wrap := Once(node, "billing/report", cron.Every(time.Second), Options{Singleton: true})
		job := wrap(cron.FuncJob(func() { t.Error("the job ran") }))
		time.Sleep(time.Second)
		job.Run()
		require.EqualValues(t, 1, node.Stats().Jobs["billing/report"].Skips)
	})
}
