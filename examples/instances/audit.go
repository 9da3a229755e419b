package main

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
)

// All times are readings of the machine's wall clock, which the processes share.

// A write shows that an instance held a lock at some time.
type write struct {
	Instance uint64
	Lock     string
	Token    fencing.Token
	At       time.Time
}

// A hold is the writes of one instance under one token.
type hold struct {
	instance    uint64
	token       fencing.Token
	first, last time.Time
}

// A jobRun is one run of the cron job.
type jobRun struct {
	instance uint64
	planned  time.Time
}

// A stepResult is what became of a step.
type stepResult struct {
	step
	began, ended time.Time
	resumed      bool
}

// A history is all that the audit judges. It is safe for concurrent use.
type history struct {
	mu      sync.Mutex
	holds   map[string][]hold // by lock, in the order of their first writes
	runs    []jobRun
	stopped map[uint64]time.Time // when an instance was told to stop, or killed
	steps   []stepResult
}

func newHistory() *history {
	return &history{holds: make(map[string][]hold), stopped: make(map[uint64]time.Time)}
}

func (h *history) addWrite(w write) {
	h.mu.Lock()
	defer h.mu.Unlock()
	holds := h.holds[w.Lock]
	i := slices.IndexFunc(holds, func(x hold) bool { return x.instance == w.Instance && x.token == w.Token })
	if i < 0 {
		holds = append(holds, hold{w.Instance, w.Token, w.At, w.At})
		slices.SortFunc(holds, func(a, b hold) int { return a.first.Compare(b.first) })
		h.holds[w.Lock] = holds
	} else if w.At.After(holds[i].last) {
		holds[i].last = w.At
	}
}

func (h *history) addRun(r jobRun) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.runs = append(h.runs, r)
}

func (h *history) addStop(instance uint64, at time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.stopped[instance] = at
}

func (h *history) addStep(s stepResult) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.steps = append(h.steps, s)
}

// latestHold returns the hold of a lock that began last, or the zero hold.
func (h *history) latestHold(lock string) hold {
	h.mu.Lock()
	defer h.mu.Unlock()
	if holds := h.holds[lock]; len(holds) > 0 {
		return holds[len(holds)-1]
	}
	return hold{}
}

// workedSince reports whether the singleton, the cron job and each of the instances have all worked after t.
func (h *history) workedSince(t time.Time, instances []uint64) bool {
	idle := func(lock string) bool { return !h.latestHold(lock).last.After(t) }
	if idle(exporter) || slices.ContainsFunc(instances, func(id uint64) bool { return idle(inbox(id)) }) {
		return false
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.ContainsFunc(h.runs, func(r jobRun) bool { return r.planned.After(t) })
}

func (s stepResult) covers(t time.Time) bool { return !t.Before(s.began) && t.Before(s.ended) }

// moves returns how often the singleton moved during a step, and the longest time that a move left without a write.
func (h *history) moves(s stepResult) (n int, pause time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.movesLocked(s)
}

func (h *history) movesLocked(s stepResult) (n int, pause time.Duration) {
	holds := h.holds[exporter]
	for i := 1; i < len(holds); i++ {
		if s.covers(holds[i].first) {
			n, pause = n+1, max(pause, holds[i].first.Sub(holds[i-1].last))
		}
	}
	return n, pause
}

// A check is one claim of the audit, with what contradicts it.
type check struct {
	claim      string
	violations []string
}

func (c *check) fail(format string, args ...any) {
	c.violations = append(c.violations, fmt.Sprintf(format, args...))
}

// audit judges the history.
func (h *history) audit() []check {
	h.mu.Lock()
	defer h.mu.Unlock()
	return []check{h.oneHolder(), h.tokensGrow(), h.runsOnce(), h.allResume(), h.locksAreKept(), h.fewMoves()}
}

// eachSuccession calls f for each hold and the next one of the same lock.
func (h *history) eachSuccession(f func(lock string, before, after hold)) {
	for _, lock := range slices.Sorted(maps.Keys(h.holds)) {
		holds := h.holds[lock]
		for i := 1; i < len(holds); i++ {
			f(lock, holds[i-1], holds[i])
		}
	}
}

func (h *history) oneHolder() check {
	c := check{claim: fmt.Sprintf("the singleton never ran twice at once, in %d terms", len(h.holds[exporter]))}
	if len(h.holds[exporter]) == 0 {
		c.fail("it never ran at all")
	}
	h.eachSuccession(func(lock string, before, after hold) {
		if before.last.After(after.first) {
			c.fail("instance %d still held %s %v after instance %d got it", before.instance, lock, before.last.Sub(after.first), after.instance)
		}
	})
	return c
}

func (h *history) tokensGrow() check {
	c := check{claim: "tokens grew, also from one cluster to the next"}
	h.eachSuccession(func(lock string, before, after hold) {
		if after.token <= before.token {
			c.fail("instance %d got %s with token %s, after token %s", after.instance, lock, after.token, before.token)
		}
	})
	return c
}

func (h *history) runsOnce() check {
	c := check{claim: fmt.Sprintf("none of the %d runs of the cron job was repeated", len(h.runs))}
	if len(h.runs) == 0 {
		c.fail("it never ran at all")
	}
	ranBy := make(map[int64]uint64)
	for _, r := range h.runs {
		if other, ok := ranBy[r.planned.UnixMilli()]; ok {
			c.fail("instances %d and %d both ran the job of %s", other, r.instance, r.planned.Format(time.TimeOnly))
		}
		ranBy[r.planned.UnixMilli()] = r.instance
	}
	return c
}

func (h *history) allResume() check {
	c := check{claim: "all instances resumed after each step"}
	for _, s := range h.steps {
		if !s.resumed {
			c.fail("not after %q", s.name)
		}
	}
	return c
}

func (h *history) locksAreKept() check {
	c := check{claim: "an instance that kept running kept its locks, unless the quorum was lost"}
	h.eachSuccession(func(lock string, before, after hold) {
		if at, ok := h.stopped[before.instance]; ok && at.Before(after.first) {
			return
		}
		for _, s := range h.steps {
			if s.covers(after.first) && !s.losesQuorum {
				c.fail("instance %d lost %s in %q", before.instance, lock, s.name)
			}
		}
	})
	return c
}

func (h *history) fewMoves() check {
	c := check{claim: "a rolling update moved the singleton at most twice"}
	for _, s := range h.steps {
		if n, _ := h.movesLocked(s); s.rolls && n > 2 {
			c.fail("%q moved it %d times", s.name, n)
		}
	}
	return c
}
