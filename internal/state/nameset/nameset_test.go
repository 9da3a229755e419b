package nameset

import (
	"fmt"
	"slices"
	"testing"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestNameSetAgainstModel(t *testing.T) {
	testenv.SkipSlow(t)
	for stream := range uint64(2) {
		rng := testenv.Rand(t, stream)
		var set Set
		var model []string
		for step := range 20_000 {
			name := fmt.Sprint(rng.IntN(4000))
			i, found := slices.BinarySearch(model, name)
			switch growing := step/5000%2 == 0; {
			case growing && found:
				set.Add(name)
			case growing:
				set.Add(name)
				model = slices.Insert(model, i, name)
			case len(model) > 0:
				i = min(i, len(model)-1)
				set.Remove(model[i])
				model = slices.Delete(model, i, i+1)
			}
			i, _ = slices.BinarySearch(model, name)
			n := 1 + rng.IntN(2*blockSize)
			if want := model[i:min(i+n, len(model))]; set.Len() != len(model) || !slices.Equal(want, set.RangeFrom(name, n)) {
				t.Fatalf("step %d: %d names from %q differ from the model", step, n, name)
			}
		}
	}
}
