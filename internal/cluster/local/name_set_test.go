package local

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestNameSetAgainstModel(t *testing.T) {
	testenv.SkipSlow(t)
	for _, seed := range simlog.Seeds(t, 2) {
		rng := rand.New(rand.NewPCG(seed, 0))
		var set nameSet
		var model []string
		for step := range 20_000 {
			name := fmt.Sprint(rng.IntN(4000))
			i, found := slices.BinarySearch(model, name)
			switch growing := step/5000%2 == 0; {
			case growing && found:
				set.add(name)
			case growing:
				set.add(name)
				model = slices.Insert(model, i, name)
			case len(model) > 0:
				i = min(i, len(model)-1)
				set.remove(model[i])
				model = slices.Delete(model, i, i+1)
			}
			i, _ = slices.BinarySearch(model, name)
			n := 1 + rng.IntN(2*nameBlockSize)
			if want := model[i:min(i+n, len(model))]; set.len != len(model) || !slices.Equal(want, set.rangeFrom(name, n)) {
				t.Fatalf("step %d: %d names from %q differ from the model", step, n, name)
			}
		}
	}
}
