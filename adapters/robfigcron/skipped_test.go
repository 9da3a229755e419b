package robfigcron

import (
	"bytes"
	"log"
	"log/slog"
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

func TestOverlapIsLoggedOnlyToTheNodesLogger(t *testing.T) {
	var byDefault, byNode bytes.Buffer
	defer log.SetOutput(log.Writer())
	log.SetOutput(&byDefault) // slog.Default writes there
	for _, logger := range []*slog.Logger{nil, slog.New(slog.NewTextHandler(&byNode, nil))} {
		synctest.Test(t, func(t *testing.T) {
			node := locktest.New(t, locktest.Config{Instances: 1, Options: func(o *quorumlock.Options) { o.Logger = logger }}).Node(1)
			_, err := node.Acquire(t.Context(), "report#singleton")
			require.NoError(t, err)
			wrap := Once(node, "report", cron.Every(time.Second), Options{Singleton: true})
			job := wrap(cron.FuncJob(func() { t.Error("the job ran") }))
			time.Sleep(time.Second)
			job.Run()
			require.EqualValues(t, 1, node.Stats().Jobs["report"].Skips)
		})
	}
	require.NotContains(t, byDefault.String(), "runs skipped")
	require.Contains(t, byNode.String(), "runs skipped")
}
