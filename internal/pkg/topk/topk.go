// Package topk tracks the most frequent names of a stream in constant memory, using the Space-Saving algorithm of
// Metwally, Agrawal and El Abbadi (2005).
package topk

import (
	"cmp"
	"math/rand/v2"
	"slices"
)

const (
	// MaxNames is the number of lock names tracked at once. Any name that accounts for more than 1/MaxNames of the
	// calls of Counter.Add is tracked.
	MaxNames = 128
	// halfLife is the number of calls after which all counts are halved.
	halfLife = 1 << 17
	// The first exactCalls calls of each half-life are all counted. After that, one call in sampleRate is counted, with
	// a weight of sampleRate. Counting is costly only with thousands of names, and then approximate counts suffice.
	exactCalls = 1 << 13
	sampleRate = 16
)

// A Count is the estimated frequency of a name. The true number of calls lies between Calls-Over and Calls. The fields
// must match those of the public locktype.NameCount.
type Count struct {
	Name  string
	Calls uint64 // estimated number of calls of Add with Name
	Over  uint64 // maximum overestimate in Calls
}

// A Counter tracks the most frequently requested names. When it is full, a new name replaces the name with the smallest
// count, inherits that count, and records it as its maximum overestimate. The zero value is ready to use.
type Counter struct {
	index   map[string]int // position of each tracked name in counts; stable while the name is tracked
	counts  []Count
	heap    []int // min-heap of positions in counts, ordered by Calls
	heapPos []int // position in heap of each element of counts
	calls   int   // calls since the last halving
	skip    int   // calls to skip before the next sample
}

// Add records one call for name, subject to sampling. It retains the string rather than a copy, so it does not allocate
// once MaxNames names are tracked.
func (c *Counter) Add(name string) {
	if c.calls++; c.calls >= halfLife {
		c.halve()
	}
	weight := uint64(1)
	if c.calls > exactCalls {
		if c.skip > 0 {
			c.skip--
			return
		}
		// The gap is random because a fixed stride could coincide with a pattern in the calls.
		weight, c.skip = sampleRate, rand.IntN(2*sampleRate-1)
	}
	if c.index == nil {
		c.index = make(map[string]int, MaxNames)
	}
	i, tracked := c.index[name]
	switch {
	case tracked:
	case len(c.counts) < MaxNames:
		i = len(c.counts)
		c.counts = append(c.counts, Count{Name: name})
		c.heap, c.heapPos = append(c.heap, i), append(c.heapPos, i)
		c.index[name] = i
		c.siftUp(i)
	default:
		i = c.heap[0]
		least := &c.counts[i]
		delete(c.index, least.Name)
		least.Name, least.Over = name, least.Calls
		c.index[name] = i
	}
	c.counts[i].Calls += weight
	c.siftDown(c.heapPos[i])
}

// countAt returns the count at a heap position.
func (c *Counter) countAt(pos int) uint64 { return c.counts[c.heap[pos]].Calls }

func (c *Counter) siftUp(i int) {
	for i > 0 && c.countAt(i) < c.countAt((i-1)/2) {
		c.swap(i, (i-1)/2)
		i = (i - 1) / 2
	}
}

func (c *Counter) siftDown(i int) {
	for {
		least := i
		for child := 2*i + 1; child <= 2*i+2 && child < len(c.heap); child++ {
			if c.countAt(child) < c.countAt(least) {
				least = child
			}
		}
		if least == i {
			return
		}
		c.swap(i, least)
		i = least
	}
}

func (c *Counter) swap(i, j int) {
	c.heap[i], c.heap[j] = c.heap[j], c.heap[i]
	c.heapPos[c.heap[i]], c.heapPos[c.heap[j]] = i, j
}

// halve halves all counts, so that old calls weigh less. It preserves the heap order.
func (c *Counter) halve() {
	c.calls = 0
	for i := range c.counts {
		c.counts[i].Calls /= 2
		c.counts[i].Over /= 2
	}
}

// List returns the tracked names, most frequent first.
func (c *Counter) List() []Count {
	list := slices.Clone(c.counts)
	slices.SortFunc(list, func(x, y Count) int {
		return cmp.Or(cmp.Compare(y.Calls, x.Calls), cmp.Compare(x.Name, y.Name))
	})
	return list
}
