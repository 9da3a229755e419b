package dashboard

import (
	"slices"
	"sync"
)

// A position is a page of a list of locks by name.
type position struct {
	prefix string
	filter string // tells apart lists of one prefix that show different locks
	after  string
	limit  int
}

// trailLength is how many pages others may read between two pages of one reader.
const trailLength = 256

// A trail remembers which page led to which. Each page names the one before it, and to find that by reading all earlier
// locks would make a whole list quadratic.
type trail struct {
	mu    sync.Mutex
	steps []step // the latest last
}

type step struct {
	to   position
	from string // the after of the page before
}

// add notes that the page at a position is followed by the one after next.
func (t *trail) add(at position, next string) {
	s := step{to: at, from: at.after}
	s.to.after = next
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.steps = append(t.steps, s); len(t.steps) > trailLength {
		t.steps = t.steps[1:]
	}
}

// previous returns the after of the page that last led to a position.
func (t *trail) previous(at position) (after string, known bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range slices.Backward(t.steps) {
		if s.to == at {
			return s.from, true
		}
	}
	return "", false
}
