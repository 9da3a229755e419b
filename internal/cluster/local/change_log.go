package local

import (
	"sync"
	"sync/atomic"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/machine"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

const (
	// RetainedChanges is how far a watcher may fall behind while few locks are in use: about a tenth of a second's worth
	// of changes on a busy cluster.
	RetainedChanges = 1 << 14
	// retainedPerLock is how far a watcher may fall behind for each lock in use, if that is further. A new snapshot
	// therefore never has more locks than the watcher has missed changes. And every lock can pass to a waiter at once,
	// which takes three changes.
	retainedPerLock = 4
	// maxRetainedBytes bounds the changes of all groups, once they are more than RetainedChanges.
	maxRetainedBytes = 128 << 20
	// changeBytes is the approximate size of a change without its name, value, note and permits.
	changeBytes = 128
	// SegmentSize is the number of changes in a segment, and so the most that are converted to events at once.
	SegmentSize = 1 << 9
	// typicalNameLen is the initial buffer capacity for each name, in bytes.
	typicalNameLen = 64
)

// A changeLog is a queue of one group's latest lock changes, numbered in sequence, for watchers. The goroutine
// that applies entries records each change once, compactly, at a cost that is independent of the number of watchers.
// The first watcher to read a change converts it to an event that all others share, so an extra watcher costs little.
// A change wakes only the watchers of its lock, and is not recorded if there are none.
//
// The log grows beyond minRetained only while a watcher has yet to read its oldest changes.
type changeLog struct {
	minRetained uint64 // this group's part of RetainedChanges, a multiple of SegmentSize
	maxBytes    int    // this group's part of maxRetainedBytes
	watchers    atomic.Int32

	mu            sync.Mutex // guards the fields below; acquired after the state machine's lock
	segments      []*segment // consecutive, oldest first; nil while there are no watchers
	tail          *segment   // the last segment, which is being appended to
	bytes         int        // of all segments
	maxBehind     uint64     // how far a watcher may fall behind, as of the last entry
	subscriptions subscriptionIndex

	decodeMu sync.Mutex       // guards decoded and scratch; acquired before the state machine's lock and mu
	decoded  []decodedSegment // a cache, indexed by segment number modulo its length
	scratch  segment          // copy of the records being decoded
}

// shareAmong gives the log its part of the limits, which all groups share. Each gets at least four segments.
func (c *changeLog) shareAmong(groups int) {
	c.minRetained = max(RetainedChanges/SegmentSize/uint64(groups), 4) * SegmentSize
	c.maxBytes = maxRetainedBytes / groups
}

// minSegments returns the number of segments that hold minRetained changes and the tail.
func (c *changeLog) minSegments() int { return int(c.minRetained/SegmentSize) + 1 }

// addWatchers adjusts the number of watchers by delta and returns the result. The log takes memory only while there
// are watchers. The caller must hold c.decodeMu and the state machine's lock.
func (c *changeLog) addWatchers(delta int) (watchers int32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	watchers = c.watchers.Add(int32(delta))
	if watchers == 0 {
		c.segments, c.tail, c.bytes = nil, nil, 0
		c.decoded, c.scratch = nil, segment{}
	} else if c.segments == nil {
		c.decoded = make([]decodedSegment, c.minSegments())
		c.startSegment(0)
	}
	return watchers
}

// subscribe starts to track the changes that match filter. wake is signaled when there is one to read. The caller must
// count as a watcher (see addWatchers) until it has called unsubscribe.
func (c *changeLog) subscribe(filter nameFilter, wake chan struct{}) *subscription {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.subscriptions.add(filter, wake)
}

func (c *changeLog) unsubscribe(s *subscription) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.subscriptions.remove(s)
	c.trim(c.minSegments())
}

// takeUnread returns a range that contains the subscription's unread changes, and marks them as read. The range may
// also contain the changes of other watchers. The watcher must be done with the last range that it took.
func (c *changeLog) takeUnread(s *subscription) changeRange {
	c.mu.Lock()
	defer c.mu.Unlock()
	unread := s.takeUnread()
	c.subscriptions.setReading(s, unread)
	return unread
}

// startSegment starts a new tail at sequence number first, a multiple of SegmentSize. The caller must hold c.mu.
func (c *changeLog) startSegment(first uint64) {
	s := c.trim(c.minSegments() - 1)
	if s == nil {
		s = &segment{records: make([]changeRecord, 0, SegmentSize), names: make([]byte, 0, SegmentSize*typicalNameLen)}
	}
	clear(s.extras)
	*s = segment{first: first, records: s.records[:0], names: s.names[:0], sessions: s.sessions[:0], extras: s.extras[:0]}
	c.segments = append(c.segments, s)
	c.tail = s
}

// trim drops the oldest segments that no watcher needs, or that exceed a limit. It leaves at least keep segments, and
// returns a dropped one for reuse, or nil. The caller must hold c.mu.
func (c *changeLog) trim(keep int) (dropped *segment) {
	for len(c.segments) > keep {
		oldest := c.segments[0]
		isWithinLimits := c.tailEnd()-(oldest.first+SegmentSize) < c.maxBehind && c.bytes <= c.maxBytes
		if isWithinLimits && c.subscriptions.hasReaderAt(oldest.first) {
			break
		}
		c.segments[0] = nil
		c.segments = c.segments[1:]
		c.bytes -= oldest.bytes
		dropped = oldest
	}
	return dropped
}

// beginAppend locks the change log for adding the changes of one Raft entry, after which this many locks are in use.
func (c *changeLog) beginAppend(locks int) {
	c.mu.Lock()
	c.maxBehind = max(c.minRetained, retainedPerLock*uint64(locks))
}

// endAppend publishes the added changes, and unlocks the log.
func (c *changeLog) endAppend() { c.mu.Unlock() }

// tailEnd returns the sequence number of the next change to be added. The caller must hold c.mu.
func (c *changeLog) tailEnd() uint64 { return c.tail.first + uint64(len(c.tail.records)) }

// announce wakes the watchers of the named lock for the next change, and reports whether there are any. If so, the
// caller must add that change. The watchers cannot read it before endAppend.
func (c *changeLog) announce(name string) (isWatched bool) {
	seq := c.tailEnd()
	return c.subscriptions.notify(name, changeRange{first: seq, end: seq + 1})
}

// add records an effect (a state machine output) as a change of the given kind. permits are the indexes of the permits
// held on a counted lock, and value is the value that the holder has published. It must be called between beginAppend
// and endAppend.
func (c *changeLog) add(kind locktype.EventKind, e *lockfsm.Effect, permits []int, value string) {
	if len(c.tail.records) == SegmentSize {
		c.startSegment(c.tail.first + SegmentSize)
	}
	s := c.tail
	if k := len(s.sessions); k == 0 || s.sessions[k-1] != e.Session {
		s.sessions = append(s.sessions, e.Session)
	}
	// For a resize, e.N is the new limit on permits. For a grant, e.N is nonzero if the hold lingers, which means that
	// its process caches the lock.
	hasLimitOrLingers := kind == locktype.EventResized || kind == locktype.EventGranted && e.N > 0
	if len(permits) > 0 || value != "" || e.Note != "" || hasLimitOrLingers {
		s.extras = append(s.extras, changeExtras{len(s.records), e.N, e.Note, permits, value})
	}
	bytes := changeBytes + len(e.Name) + len(value) + len(e.Note) + 8*len(permits)
	s.bytes += bytes
	c.bytes += bytes
	s.names = append(s.names, e.Name...)
	s.records = append(s.records, changeRecord{e.Token, e.RequestSeq, uint32(len(s.names)), uint16(len(s.sessions) - 1), kind, e.Mode, e.Cause})
}

// invalidate drops all changes and skips some numbers, so that every watcher misses changes and restarts. It is called
// when a snapshot has replaced the state.
func (c *changeLog) invalidate() {
	c.mu.Lock()
	defer c.mu.Unlock()
	skipped := changeRange{first: c.tailEnd(), end: c.tail.first + 2*SegmentSize}
	c.segments, c.bytes = nil, 0
	c.startSegment(skipped.end)
	c.subscriptions.notifyAll(skipped)
}

// read returns one or more events from the start of unread, which is what is left of the range that s took, and the page
// (hash partition of the lock table) of each event's lock. A watcher receives its initial snapshot page by page, and skips
// the events of the pages that it has yet to receive. The slices are shared and must not be modified. missed is true if
// the watcher is too far behind. read calls fillOwners, which takes the state machine's lock, on newly decoded events.
func (c *changeLog) read(s *subscription, unread changeRange, fillOwners func([]locktype.Event)) (events []locktype.Event, pages []int32, missed bool) {
	c.decodeMu.Lock()
	defer c.decodeMu.Unlock()
	first := unread.first - unread.first%SegmentSize
	from, to := unread.first-first, min(unread.end-first, SegmentSize)
	d := &c.decoded[first/SegmentSize%uint64(len(c.decoded))]
	if d.first != first || uint64(len(d.events)) < to {
		c.decode(d, first, fillOwners)
	}
	if !c.advance(s, unread, first+to) {
		return nil, nil, true
	}
	return d.events[from:to], d.pages[from:to], false
}

// advance notes that a watcher has read the part of unread before next. It reports false instead if the watcher is too
// far behind.
func (c *changeLog) advance(s *subscription, unread changeRange, next uint64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if unread.first < c.segments[0].first || c.tailEnd()-unread.first > c.maxBehind {
		return false
	}
	c.subscriptions.setReading(s, changeRange{first: next, end: unread.end})
	c.trim(c.minSegments())
	return true
}

// decode converts the records of the segment that starts at first to events, and appends those that d lacks. The caller
// must hold c.decodeMu.
func (c *changeLog) decode(d *decodedSegment, first uint64, fillOwners func([]locktype.Event)) {
	if d.first != first || d.events == nil {
		*d = decodedSegment{first, make([]locktype.Event, 0, SegmentSize), make([]int32, 0, SegmentSize)}
	}
	from := len(d.events)
	nameEnd := c.copyToScratch(first, from)
	scratch := &c.scratch
	names := scratch.names
	for i := range scratch.records {
		rec := &scratch.records[i]
		name := names[:rec.nameEnd-nameEnd]
		names, nameEnd = names[len(name):], rec.nameEnd
		holdID := rec.requestSeq // a hold is identified by the number of its lock request
		e := locktype.Event{Kind: rec.kind, Name: string(name), Session: scratch.sessions[rec.session], Hold: holdID, Token: rec.token}
		var extras changeExtras
		if len(scratch.extras) > 0 && scratch.extras[0].record == from+i {
			extras, scratch.extras = scratch.extras[0], scratch.extras[1:]
		}
		e.Slots, e.Value = extras.permits, extras.value // Slots is the public name for permit indexes
		switch {
		case e.Kind == locktype.EventGranted, e.Kind == locktype.EventValue:
			e.Mode, e.Lingers = rec.mode, e.Kind == locktype.EventGranted && extras.limitOrLingers > 0
		case e.Kind == locktype.EventLost, e.Kind == locktype.EventLeft && rec.cause != 0: // a holder lost the lock, or a waiter left the queue with an error
			e.Cause = machine.EffectError(&lockfsm.Effect{Cause: rec.cause, Note: extras.note})
		case e.Kind == locktype.EventResized:
			e.Limit = int(extras.limitOrLingers)
		}
		d.events = append(d.events, e)
		d.pages = append(d.pages, int32(lockfsm.PageOf(lockfsm.Hash(e.Name))))
	}
	fillOwners(d.events[from:])
}

// copyToScratch copies the segment that starts at first to c.scratch, so that decoding does not block appends. It skips
// the records before index from, and returns the offset at which their names end. It copies nothing if the segment was
// dropped.
func (c *changeLog) copyToScratch(first uint64, from int) (nameEnd uint32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	scratch := &c.scratch
	scratch.records, scratch.names = scratch.records[:0], scratch.names[:0]
	scratch.sessions, scratch.extras = scratch.sessions[:0], nil
	if first < c.segments[0].first {
		return 0
	}
	s := c.segments[(first-c.segments[0].first)/SegmentSize]
	if from > 0 {
		nameEnd = s.records[from-1].nameEnd
	}
	scratch.records = append(scratch.records, s.records[from:]...)
	scratch.names = append(scratch.names, s.names[nameEnd:]...)
	scratch.sessions = append(scratch.sessions, s.sessions...)
	for _, m := range s.extras {
		if m.record >= from {
			scratch.extras = append(scratch.extras, m)
		}
	}
	return nameEnd
}

// A segment holds up to SegmentSize consecutive changes in compact form.
type segment struct {
	first    uint64 // sequence number of the first change, a multiple of SegmentSize
	bytes    int    // approximate size
	records  []changeRecord
	names    []byte        // the lock names, concatenated
	sessions []sessions.ID // the changes' sessions, without consecutive duplicates
	extras   []changeExtras
}

// A changeRecord is the compact form of one change.
type changeRecord struct {
	token      fencing.Token
	requestSeq uint64 // number of the lock request within its process
	nameEnd    uint32 // end offset in segment.names
	session    uint16 // index in segment.sessions
	kind       locktype.EventKind
	mode       queue.Mode
	cause      lockfsm.Cause
}

// changeExtras holds the optional fields that few changes have.
type changeExtras struct {
	record         int    // index in segment.records
	limitOrLingers uint64 // EventResized: the new number of permits; EventGranted: nonzero if the hold lingers (its process caches it)
	note           string // the operator who ended the hold and the reason; see lockfsm.Effect.Note
	permits        []int
	value          string
}

// A decodedSegment holds the events decoded from a segment. It is append-only, so slices returned to watchers stay
// valid.
type decodedSegment struct {
	first  uint64
	events []locktype.Event
	pages  []int32 // lock table page of each event
}
