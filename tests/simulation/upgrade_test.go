package simulation

import (
	"fmt"
	"testing"
)

// Upgrades are rare, so the fixed seeds of TestSimulation do not begin from every release.
func TestUpgradeFromEachRelease(t *testing.T) {
	t.Parallel()
	for _, level := range releasedLevels {
		seed := uint64(100) // above those of TestSimulation
		for newPlan(seed).FirstLevel != level {
			seed++
		}
		t.Run(fmt.Sprintf("level=%d/seed=%d", level, seed), func(t *testing.T) {
			for _, v := range check(play(t, newPlan(seed))) {
				t.Error(v)
			}
		})
	}
}
