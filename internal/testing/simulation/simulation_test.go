package simulation

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// historyVar names a saved history, which a test then checks in place of playing seeds.
const historyVar = "QUORUMLOCK_HISTORY"

// withoutVar lists features, with commas, that are off in every seed: to learn which of them a failure needs.
const withoutVar = "QUORUMLOCK_WITHOUT"

func TestSimulation(t *testing.T) {
	simulate(t, testenv.Sized(40, 10), play, newPlan)
}

func TestRealReplicas(t *testing.T) {
	simulate(t, testenv.Sized(12, 3), func(t *testing.T, p *Plan) *History { return playOn(t, newRealPlatform, p) }, newRealPlan)
}

func TestInstances(t *testing.T) {
	simulate(t, testenv.Sized(5, 2), playInstances, newInstancesPlan)
}

func simulate(t *testing.T, seeds int, play func(*testing.T, *Plan) *History, newPlan func(seed uint64) *Plan) {
	if path := os.Getenv(historyVar); path != "" {
		h, err := loadHistory(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, v := range check(h) {
			t.Error(v)
		}
		return
	}
	var off []feature
	for name := range strings.FieldsFuncSeq(os.Getenv(withoutVar), func(r rune) bool { return r == ',' }) {
		if !slices.ContainsFunc(slices.Concat(odds, realOdds, instanceOdds), func(o featureOdds) bool { return o.feature == feature(name) }) {
			t.Fatalf("%s has %q: must be a feature of plan_test.go, real_plan_test.go or instances_plan_test.go", withoutVar, name)
		}
		off = append(off, feature(name))
	}
	simlog.PlaySeeds(t, seeds, 12*time.Second, func(t *testing.T, seed uint64) (steps int) {
		h := play(t, newPlan(seed).without(off...))
		found := check(h)
		for _, v := range found {
			t.Error(v)
		}
		if len(found) > 0 {
			path, err := h.save(os.TempDir())
			t.Logf("features: %q\nhistory: %s %v", h.Plan.Features, path, err)
		}
		return len(h.Claims)
	})
}
