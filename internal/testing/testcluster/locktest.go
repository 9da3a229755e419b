package testcluster

import (
	"testing"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

// Locktest is locktest.New with the test's seed, followed by AwaitReady. Sessions last for SessionTTL, unless
// conf.Options changes that.
func Locktest(t testing.TB, conf locktest.Config) *locktest.Cluster {
	t.Helper()
	change := conf.Options
	conf.Seed = testenv.Seed(t)
	conf.Options = func(o *quorumlock.Options) {
		o.SessionTTL = SessionTTL
		if change != nil {
			change(o)
		}
	}
	c := locktest.New(t, conf)
	for _, id := range c.Replicas() {
		AwaitReady(t, c.Node(id))
	}
	return c
}
