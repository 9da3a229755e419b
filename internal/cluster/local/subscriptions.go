package local

import (
	"slices"
	"strings"

	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// A nameFilter selects the locks that a watcher follows.
type nameFilter struct {
	prefix string
	exact  bool // prefix is a whole name: see protocol.PreferOneLock
}

func (f nameFilter) matches(name string) bool {
	if f.exact {
		return name == f.prefix
	}
	return strings.HasPrefix(name, f.prefix)
}

// A changeRange is the changes with sequence numbers from first up to, but not including, end.
type changeRange struct{ first, end uint64 }

// A subscription tracks which changes of one group a watcher has yet to read.
type subscription struct {
	topic       *topic
	wake        chan struct{} // signaled when hasUnread becomes true
	hasUnread   bool
	firstUnread uint64 // sequence number of the oldest unread change that matches the filter

	needsSegment  bool   // the watcher has a change to read, whether it has taken that change or not
	oldestSegment uint64 // number of the segment with the oldest such change
}

// A topic is what the subscriptions with the same filter share. A change therefore costs nothing for a watcher that
// already has an unread one.
type topic struct {
	filter      nameFilter
	subscribers int
	end         uint64          // one more than the sequence number of the latest change that matches the filter
	caughtUp    []*subscription // the subscribers without unread changes
}

// A subscriptionIndex finds the watchers that a change concerns. It takes one map lookup for the whole name, and one
// for each length that a watched prefix has. changeLog.mu guards the index, its topics and their subscriptions.
type subscriptionIndex struct {
	topics        map[nameFilter]*topic
	prefixLengths []int          // the distinct lengths of the watched prefixes, sorted
	withLength    map[int]int    // number of watched prefixes of each length
	readers       map[uint64]int // number of subscriptions with each oldestSegment
	wakeups       int            // number of times that a watcher was woken; see ProbeWakeups
}

// add returns a new subscription, which has no unread changes.
func (x *subscriptionIndex) add(filter nameFilter, wake chan struct{}) *subscription {
	t := x.topics[filter]
	if t == nil {
		t = x.addTopic(filter)
	}
	s := &subscription{topic: t, wake: wake}
	t.subscribers++
	t.caughtUp = append(t.caughtUp, s)
	return s
}

func (x *subscriptionIndex) addTopic(filter nameFilter) *topic {
	if x.topics == nil {
		x.topics = make(map[nameFilter]*topic)
		x.withLength = make(map[int]int)
		x.readers = make(map[uint64]int)
	}
	t := &topic{filter: filter}
	x.topics[filter] = t
	if !filter.exact {
		x.countPrefix(len(filter.prefix), +1)
	}
	return t
}

func (x *subscriptionIndex) remove(s *subscription) {
	x.releaseSegment(s)
	t := s.topic
	t.caughtUp = slices.DeleteFunc(t.caughtUp, func(other *subscription) bool { return other == s })
	t.subscribers--
	if t.subscribers > 0 {
		return
	}
	delete(x.topics, t.filter)
	if !t.filter.exact {
		x.countPrefix(len(t.filter.prefix), -1)
	}
}

// countPrefix adjusts the number of watched prefixes of a length by delta.
func (x *subscriptionIndex) countPrefix(length, delta int) {
	x.withLength[length] += delta
	i, isListed := slices.BinarySearch(x.prefixLengths, length)
	switch {
	case x.withLength[length] == 0:
		delete(x.withLength, length)
		x.prefixLengths = slices.Delete(x.prefixLengths, i, i+1)
	case !isListed:
		x.prefixLengths = slices.Insert(x.prefixLengths, i, length)
	}
}

// notify marks changes of the named lock as unread for the watchers of that lock. It reports whether there are any.
func (x *subscriptionIndex) notify(name string, changes changeRange) (isWatched bool) {
	if t := x.topics[nameFilter{prefix: name, exact: true}]; t != nil {
		x.notifyTopic(t, changes)
		isWatched = true
	}
	for _, length := range x.prefixLengths {
		if length > len(name) {
			break
		}
		if t := x.topics[nameFilter{prefix: name[:length]}]; t != nil {
			x.notifyTopic(t, changes)
			isWatched = true
		}
	}
	return isWatched
}

// notifyAll marks changes as unread for every watcher.
func (x *subscriptionIndex) notifyAll(changes changeRange) {
	for _, t := range x.topics {
		x.notifyTopic(t, changes)
	}
}

func (x *subscriptionIndex) notifyTopic(t *topic, changes changeRange) {
	t.end = changes.end
	for _, s := range t.caughtUp {
		s.hasUnread = true
		s.firstUnread = changes.first
		x.needSegment(s, changes.first)
		proc.Signal(s.wake)
	}
	x.wakeups += len(t.caughtUp)
	clear(t.caughtUp)
	t.caughtUp = t.caughtUp[:0]
}

// setReading notes what a watcher has yet to read of the range that it took.
func (x *subscriptionIndex) setReading(s *subscription, rest changeRange) {
	x.releaseSegment(s)
	switch {
	case rest.first < rest.end:
		x.needSegment(s, rest.first)
	case s.hasUnread:
		x.needSegment(s, s.firstUnread)
	}
}

// needSegment notes that a watcher needs the segment of a change, unless it needs an older one.
func (x *subscriptionIndex) needSegment(s *subscription, seq uint64) {
	if s.needsSegment {
		return
	}
	s.needsSegment = true
	s.oldestSegment = seq / SegmentSize
	x.readers[s.oldestSegment]++
}

func (x *subscriptionIndex) releaseSegment(s *subscription) {
	if !s.needsSegment {
		return
	}
	s.needsSegment = false
	x.readers[s.oldestSegment]--
	if x.readers[s.oldestSegment] == 0 {
		delete(x.readers, s.oldestSegment)
	}
}

// hasReaderAt reports whether the oldest change that some watcher has to read is in the segment of this change.
func (x *subscriptionIndex) hasReaderAt(seq uint64) bool { return x.readers[seq/SegmentSize] > 0 }

// takeUnread returns the shortest range that contains the unread changes, and marks them as read.
func (s *subscription) takeUnread() changeRange {
	if !s.hasUnread {
		return changeRange{}
	}
	s.hasUnread = false
	s.topic.caughtUp = append(s.topic.caughtUp, s)
	return changeRange{first: s.firstUnread, end: s.topic.end}
}
