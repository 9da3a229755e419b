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
	// RetainedChanges is how many changes are retained for watchers: about a tenth of a second's worth on a busy
	// cluster.
	RetainedChanges = 1 << 14
	// SegmentSize is the number of changes in a segment, and so the most that are converted to events at once.
	SegmentSize = 1 << 9
	// typicalNameLen is the initial buffer capacity for each name, in bytes.
	typicalNameLen = 64
)

// A changeLog is a ring buffer of one group's latest lock changes, numbered in sequence, for watchers. The goroutine
// that applies entries records each change once, compactly, at a cost that is independent of the number of watchers.
// The first watcher to read a change converts it to an event that all others share, so an extra watcher costs little.
// A change wakes only the watchers of its lock, and is not recorded if there are none.
type changeLog struct {
	maxRetained uint64 // number of changes retained, a multiple of SegmentSize
	watchers    atomic.Int32
	next        atomic.Uint64 // sequence number of the next change; written with mu held

	mu            sync.Mutex // guards ring, tail and subscriptions; acquired after the state machine's lock
	ring          []segment  // indexed by ringIndex; nil while there are no watchers
	tail          *segment   // the segment being appended to
	subscriptions subscriptionIndex

	decodeMu sync.Mutex       // guards decoded and scratch; acquired before the state machine's lock and mu
	decoded  []decodedSegment // indexed like ring
	scratch  segment          // copy of the records being decoded
}

// retainedPerGroup divides RetainedChanges among the groups, but gives each at least four segments.
func retainedPerGroup(groups int) uint64 {
	return max(RetainedChanges/SegmentSize/uint64(groups), 4) * SegmentSize
}

// ringIndex returns the position in the ring of the segment that starts at sequence number first. The ring holds the
// retained segments plus the tail.
func (c *changeLog) ringIndex(first uint64) uint64 {
	return first / SegmentSize % (c.maxRetained/SegmentSize + 1)
}

// addWatchers adjusts the number of watchers by delta and returns the result. The ring is allocated only while there
// are watchers. The caller must hold c.decodeMu and the state machine's lock.
func (c *changeLog) addWatchers(delta int) (watchers int32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	watchers = c.watchers.Add(int32(delta))
	if watchers == 0 {
		c.ring, c.tail, c.decoded, c.scratch = nil, nil, nil, segment{}
	} else if c.ring == nil {
		c.ring, c.decoded = make([]segment, c.maxRetained/SegmentSize+1), make([]decodedSegment, c.maxRetained/SegmentSize+1)
		c.startSegment(c.next.Load())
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
}

// takeUnread returns a range that contains the subscription's unread changes, and marks them as read. The range may
// also contain the changes of other watchers.
func (c *changeLog) takeUnread(s *subscription) changeRange {
	c.mu.Lock()
	defer c.mu.Unlock()
	return s.takeUnread()
}

// startSegment starts a new tail at the first segment boundary at or after seq. The caller must hold c.mu.
func (c *changeLog) startSegment(seq uint64) {
	k := (seq + SegmentSize - 1) / SegmentSize
	c.tail = &c.ring[c.ringIndex(k*SegmentSize)]
	clear(c.tail.extras)
	if c.tail.records == nil {
		c.tail.records, c.tail.names = make([]changeRecord, 0, SegmentSize), make([]byte, 0, SegmentSize*typicalNameLen)
	}
	*c.tail = segment{k * SegmentSize, c.tail.records[:0], c.tail.names[:0], c.tail.sessions[:0], c.tail.extras[:0]}
	c.next.Store(c.tail.first)
}

// beginAppend locks the change log for adding the changes of one Raft entry.
func (c *changeLog) beginAppend() { c.mu.Lock() }

// endAppend publishes the added changes, and unlocks the log.
func (c *changeLog) endAppend() {
	c.next.Store(c.tailEnd())
	c.mu.Unlock()
}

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
	s.names = append(s.names, e.Name...)
	s.records = append(s.records, changeRecord{e.Token, e.RequestSeq, uint32(len(s.names)), uint16(len(s.sessions) - 1), kind, e.Mode, e.Cause})
}

// invalidate skips past the retained range, so that every watcher misses changes and restarts. It is called when a
// snapshot has replaced the state.
func (c *changeLog) invalidate() {
	c.mu.Lock()
	first := c.tailEnd()
	c.startSegment(first + c.maxRetained + 1)
	c.subscriptions.notifyAll(changeRange{first: first, end: c.tailEnd()})
	c.endAppend()
}

// read returns one or more events, starting at sequence number next and stopping before end, and the page (hash
// partition of the lock table) of each event's lock. A watcher receives its initial snapshot page by page, and skips
// the events of the pages that it has yet to receive. The slices are shared and must not be modified. missed is true if
// the changes are no longer retained. read calls fillOwners, which takes the state machine's lock, on newly decoded
// events.
func (c *changeLog) read(next, end uint64, fillOwners func([]locktype.Event)) (events []locktype.Event, pages []int32, missed bool) {
	c.decodeMu.Lock()
	defer c.decodeMu.Unlock()
	first := next - next%SegmentSize
	from, to := next-first, min(end-first, SegmentSize)
	d := &c.decoded[c.ringIndex(first)]
	if d.first != first || uint64(len(d.events)) < to {
		c.decode(d, first, fillOwners)
	}
	if c.next.Load()-next > c.maxRetained || d.first != first || uint64(len(d.events)) < to {
		return nil, nil, true
	}
	return d.events[from:to], d.pages[from:to], false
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
// overwritten.
func (c *changeLog) copyToScratch(first uint64, from int) (nameEnd uint32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	scratch := &c.scratch
	scratch.records, scratch.names = scratch.records[:0], scratch.names[:0]
	scratch.sessions, scratch.extras = scratch.sessions[:0], nil
	s := &c.ring[c.ringIndex(first)]
	if s.first != first {
		return 0
	}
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
