package once

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/adapters/internal/five"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/locktest"
)

func TestSingletonLockNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, install := testcluster.Simulated(t, five.Replicas)
		nodes := testcluster.Locktest(t, locktest.Config{Options: install})
		long := strings.Repeat("ä", (quorumlock.MaxNameLen-10)/2)
		for job, prefix := range map[string]string{
			"billing/report":        "billing/report",
			"billing/" + long + "1": "billing/",
			"billing/" + long + "2": "billing/",
			"billing/x" + long:      "billing/",
			"fast":                  "fast#",
			"fast/a":                "singleton-job/",
			"singleton-job/fast/a":  "singleton-job/",
			"fast tier/1":           "singleton-job/",
			"fast/" + long:          "singleton-job/",
		} {
			s := NewSingleton(nodes.Node(1), job, time.Minute, func(err error) { t.Error(err) })
			require.True(t, strings.HasPrefix(s.lock, prefix), s.lock)
			end, err := s.TryBegin(t.Context()) // all are held at once, so none has the name of another
			require.NoError(t, err)
			defer func() { require.NoError(t, end(t.Context())) }()
		}
	})
}
