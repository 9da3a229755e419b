package main

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// A termChange says that the function of a key was called, or has returned. All pods read the clock of one machine.
type termChange struct {
	Key   string
	Began bool `json:",omitempty"`
	At    time.Time
}

// A termSpan is the time for which the function of a key ran on one pod.
type termSpan struct {
	pod      uint64
	from, to time.Time // to is zero while it runs
}

// A termHistory has the terms of all pods.
type termHistory struct{ byKey map[string][]termSpan }

// add takes the changes of one pod, in the order in which they happened.
func (h *termHistory) add(pod uint64, changes []termChange) {
	if h.byKey == nil {
		h.byKey = make(map[string][]termSpan)
	}
	for _, c := range changes {
		if c.Began {
			h.byKey[c.Key] = append(h.byKey[c.Key], termSpan{pod: pod, from: c.At})
		} else {
			h.end(c.Key, pod, c.At)
		}
	}
}

func (h *termHistory) end(key string, pod uint64, at time.Time) {
	for i, span := range h.byKey[key] {
		if span.pod == pod && span.to.IsZero() {
			h.byKey[key][i].to = at
		}
	}
}

func (h *termHistory) endAll(pod uint64, at time.Time) {
	for key := range h.byKey {
		h.end(key, pod, at)
	}
}

// running returns the keys that run on each pod.
func (h *termHistory) running() map[uint64][]string {
	keys := make(map[uint64][]string)
	for key, spans := range h.byKey {
		for _, span := range spans {
			if span.to.IsZero() {
				keys[span.pod] = append(keys[span.pod], key)
			}
		}
	}
	return keys
}

// termMoves describe the terms that began in some period.
type termMoves struct {
	terms    int
	pauses   []time.Duration // for each term that followed another, how long the key ran nowhere
	overlaps int             // terms that began before the key's previous function had returned
}

func (h *termHistory) since(start time.Time) (m termMoves) {
	for _, spans := range h.byKey {
		slices.SortFunc(spans, func(a, b termSpan) int { return a.from.Compare(b.from) })
		for i, span := range spans {
			if span.from.Before(start) {
				continue
			}
			m.terms++
			if i == 0 {
				continue
			}
			if previous := spans[i-1]; previous.to.IsZero() || previous.to.After(span.from) {
				m.overlaps++
			} else {
				m.pauses = append(m.pauses, span.from.Sub(previous.to))
			}
		}
	}
	return m
}

// describeCounts lists the keys on each pod, the most first. "2 × 333" stands for two pods with 333 keys each.
func describeCounts(counts []int) string {
	pods := make(map[int]int)
	for _, n := range counts {
		pods[n]++
	}
	var parts []string
	for _, n := range slices.Backward(slices.Compact(slices.Sorted(slices.Values(counts)))) {
		if pods[n] == 1 {
			parts = append(parts, fmt.Sprint(n))
		} else {
			parts = append(parts, fmt.Sprintf("%d × %d", pods[n], n))
		}
	}
	return strings.Join(parts, ", ")
}
