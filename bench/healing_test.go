package main

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

// One case has all that the cases differ in. How long it takes, and whether a call runs out of time, depends on the machine.
func TestHealingSmoke(t *testing.T) {
	t.Parallel()
	b := tiny(t, []string{quorumlockName}, healingJob)
	b.plan.healing = healingPlan{losses: []loss{{name: "all at once", leader: true, followers: 1, groups: 2, tls: true}}, locks: 300}
	var err error
	b.built.lean.path, err = os.Executable()
	require.NoError(t, err)
	b.run(t.Context())
	require.Empty(t, b.missing)
	require.Empty(t, b.rows.invalid)
	found := b.rows.of(healingJob)
	require.Len(t, found, 1)
	for _, value := range []string{"healed_s", "calls", "longest_call_ms"} {
		require.Positive(t, found[0].Values[value], value)
	}
	require.Len(t, b.rows.healingFigures(), 3)
}
