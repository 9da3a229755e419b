package list

import (
	"maps"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

// Behind several caches, a list that keeps changing is never the same at all instances. This file lets them agree on the
// latest answer. See docs/design/discovery-availability.md, "When the list keeps changing".

// replaces reports whether a is later than answer, provided that all its addresses have a running
// instance. A founding checks that. members are the addresses that only an instance's own answer may show to be gone.
func replaces(a *report.SharedAnswer, answer, members []string) bool {
	if !slices.Contains(answer, a.From) {
		return false
	}
	added := Without(a.Addresses, answer)
	removed := Without(answer, a.Addresses)
	cacheExplainsAdded := len(Without(added, a.Added)) == 0
	mayDropRemoved := len(Without(removed, Without(a.Removed, members))) == 0
	return len(added) > 0 && cacheExplainsAdded && mayDropRemoved
}

// lowestWith returns the answer with these addresses that is from the lowest address, or nil.
func lowestWith(answers []*report.SharedAnswer, addresses []string) (lowest *report.SharedAnswer) {
	for _, a := range answers {
		if slices.Equal(a.Addresses, addresses) && (lowest == nil || a.From < lowest.From) {
			lowest = a
		}
	}
	return lowest
}

// An answerHistory is what an instance's own answers have shown. Its times are the uptimes of their requests.
type answerHistory struct {
	named           map[string]*listedTimes // by address
	askedAt         time.Duration
	consistentSince time.Duration // caches explain all answers since
	mixedUntil      time.Duration // answers have gone back in time, and are expected to until then

	latest   []string      // the answer that seems to be the latest
	latestAt time.Duration // when it was last returned
}

// record adds an answer to the history. A cache can return an older answer after a newer answer. The newer answer then
// remains h.latest, until the duration patience has passed since Discover last returned it.
func (h *answerHistory) record(answer []string, askedAt, patience time.Duration) {
	if h.named == nil || askedAt-h.askedAt > timing.MaxAnswerAge {
		*h = answerHistory{named: make(map[string]*listedTimes), consistentSince: askedAt}
	}
	hasNew := false
	for _, address := range answer {
		times := h.named[address]
		returnsTooLate := times != nil && times.ended != 0 && askedAt-times.ended > timing.MaxAnswerAge
		if returnsTooLate { // a sample, or a reused address
			h.consistentSince = askedAt
			times = nil
		}
		if times == nil {
			times = &listedTimes{first: askedAt}
			hasNew = true
			h.named[address] = times
		} else if times.last < h.askedAt {
			h.mixedUntil = askedAt + timing.MaxAnswerAge
		}
		times.last = askedAt
	}
	for address, times := range h.named {
		if askedAt-times.last > timing.SampleTime {
			delete(h.named, address)
		} else if times.ended == 0 && times.last < askedAt && askedAt-times.first >= timing.MaxAnswerAge {
			times.ended = askedAt
		}
	}
	h.askedAt = askedAt
	answersAreInOrder := askedAt >= h.mixedUntil
	latestHasExpired := askedAt-h.latestAt > patience
	if hasNew || answersAreInOrder || latestHasExpired || !h.mayPrecedeLatest(answer) {
		h.latest = answer
		h.latestAt = askedAt
	}
}

func (h *answerHistory) mayPrecedeLatest(answer []string) bool {
	missing := Without(h.latest, answer)
	return len(missing) > 0 && !slices.ContainsFunc(missing, h.isOld)
}

// isOld reports whether every cache must have learned of address.
func (h *answerHistory) isOld(address string) bool {
	times := h.named[address]
	return times == nil || h.askedAt-times.first >= timing.MaxAnswerAge
}

type listedTimes struct {
	first, last time.Duration // when an answer named the address
	ended       time.Duration // when one lacked it that was too late to be from before it was listed, or 0
}

// Share returns the latest answer of the instance at from, or nil if it may be a sample or can replace no other.
func (l *List) Share(from string) *report.SharedAnswer {
	h := &l.history
	added := slices.DeleteFunc(slices.Clone(h.latest), h.isOld)
	mayBeSample := h.askedAt-h.consistentSince < timing.SampleTime
	if mayBeSample || len(added) == 0 || !slices.Contains(h.latest, from) {
		return nil
	}
	return &report.SharedAnswer{From: from, Addresses: h.latest, Added: added, Removed: Without(slices.Sorted(maps.Keys(h.named)), h.latest)}
}

// NoteOwn takes in the instance's own answer, before a shared answer can take its place. An earlier own answer stays the
// latest for at most patience after it was last returned.
func (l *List) NoteOwn(answer []string, askedAt, patience time.Duration) {
	l.history.record(answer, askedAt, patience)
	l.recordNamed(answer, askedAt) // whoever answers at a replaced address must still prevent a founding
	l.Shared = nil
	l.SharedBy = ""
}

// ChooseLatest returns the latest among the own answer and the shared answers. It follows NoteOwn. The direct answers come
// from the instances that got them. members are the addresses that only the own answer may show to be gone.
func (l *List) ChooseLatest(own []string, direct, relayed []*report.SharedAnswer, members []string) []string {
	all := slices.Concat(direct, relayed)
	latest := own
	for _, a := range all {
		if replaces(a, own, members) && replaces(a, latest, members) {
			latest = a.Addresses
		}
	}
	// An answer is relayed only once, so it vanishes when the instance that got it stops sharing it.
	l.Shared = lowestWith(direct, latest)
	if a := lowestWith(all, latest); a != nil {
		l.SharedBy = a.From
	}
	return latest
}
