package simulation

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorumlock/quorumlock/internal/simlog"
	"github.com/quorumlock/quorumlock/internal/testenv"
)

// historyVar names a saved history, which TestSimulation then checks in place of playing seeds.
const historyVar = "QUORUMLOCK_HISTORY"

// withoutVar lists features, with commas, that are off in every seed: to learn which of them a failure needs.
const withoutVar = "QUORUMLOCK_WITHOUT"

func TestSimulation(t *testing.T) {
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
		if !slices.ContainsFunc(odds, func(o featureOdds) bool { return o.feature == feature(name) }) {
			t.Fatalf("%s has %q: must be a feature of plan_test.go", withoutVar, name)
		}
		off = append(off, feature(name))
	}
	simlog.PlaySeeds(t, testenv.Sized(40, 10), 12*time.Second, func(t *testing.T, seed uint64) (steps int) {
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
