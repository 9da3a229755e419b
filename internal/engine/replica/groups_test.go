package replica

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
)

// The number of groups can neither be changed nor be another one than the others': a
// replica is told, and the others are not disturbed.
func TestGroupsDiffer(t *testing.T) { synctest.Test(t, testGroupsDiffer) }

func testGroupsDiffer(t *testing.T) {
	c := newSimulatedReplicas(t, 3)
	for id := range c.options {
		c.change(id, func(o *Config) { o.Groups = 2 })
	}
	c.open(1, 2)
	c.leader()
	c.change(3, func(o *Config) { o.Groups = 4 })
	_, err := c.tryOpen(3)
	require.ErrorIs(t, err, errs.ErrGroups)
	require.ErrorContains(t, err, "with 2 groups")
	require.ErrorContains(t, err, "replica 3 with 4")

	c.toldLater(errs.ErrGroups)
	c.close(3)

	c.close(2)
	before := takeImage(t, c.options[2].Dir)
	c.change(2, func(o *Config) { o.Groups = 1 })
	_, err = c.tryOpen(2)
	require.ErrorIs(t, err, errs.ErrGroups)
	require.ErrorContains(t, err, "Options.Groups is 1")
	require.ErrorContains(t, err, "bootstrapped with 2")
	require.Equal(t, before, takeImage(t, c.options[2].Dir), "a refused start changes nothing")
	c.change(2, func(o *Config) { o.Groups = 2 })
	c.open(2)
	c.propose(2, "as before")
}
