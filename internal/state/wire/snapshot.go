package wire

import (
	"io"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// maxListLen bounds the length of a decoded list that the state machine does not limit, such as the shared holders of a
// lock. It is larger than any real count.
const maxListLen = 1 << 30

// AppendQueue appends the encoding of q, the holders and waiters of one lock, to b.
func AppendQueue(b []byte, q *queue.Queue) []byte {
	return encode(b, func(w writer) {
		shortForm := q.Limit() == 0 && len(q.Delays()) == 0
		if shortForm {
			w.array(3)
		} else {
			w.array(5)
		}
		w.string(q.Name)
		w.array(q.Holding())
		for c := range q.Holders() {
			w.claim(c)
		}
		w.array(q.Waiting())
		for c := range q.Waiters() {
			w.claim(c)
		}
		if shortForm {
			return
		}
		w.uint(uint64(q.Limit()))
		w.array(len(q.Delays()))
		for _, delay := range q.Delays() {
			w.array(2)
			w.uint(delay.ID)
			w.duration(delay.For)
		}
	})
}

func (w writer) duration(d time.Duration) { w.uint(millis(d)) }

// millis returns the stored form of a duration.
func millis(d time.Duration) uint64 { return uint64(d / time.Millisecond) }

// claim writes a claim: a lock request, or its part for one name if it has several. A plain claim (exclusive, on one
// name, without options) has a short form.
func (w writer) claim(c *queue.Claim) {
	if c.Plain() {
		w.array(7)
	} else {
		w.array(15)
	}
	w.session(c.Session)
	w.uint(c.Seq)
	w.uint(uint64(c.Mode))
	w.uint(uint64(c.Token))
	w.int(c.At)
	if c.Plain() {
		return
	}
	w.uint(uint64(c.Permits))
	w.array(len(c.Slots)) // indexes of the semaphore permits held
	for _, index := range c.Slots {
		w.uint(uint64(index))
	}
	timeLimits := timeLimitsOf(c)
	w.duration(timeLimits.MaxHold)
	w.duration(timeLimits.MinHold)
	w.duration(timeLimits.Delay)
	w.uint(uint64(c.State))
	w.uint(uint64(len(c.Parts())))
	w.string(c.Value)
}

func timeLimitsOf(c *queue.Claim) queue.Terms {
	if c.Terms == nil {
		return queue.Terms{}
	}
	return *c.Terms
}

// A SnapshotWriter writes a snapshot. The caller writes the output of AppendHead and then SnapshotHead.Queues queues,
// in chunks of any size.
type SnapshotWriter struct {
	blocks  blockWriter
	level   byte
	started bool
}

// NewSnapshotWriter returns a SnapshotWriter that writes to w. level must be SnapshotHead.Level.
func NewSnapshotWriter(w io.Writer, level byte) *SnapshotWriter {
	return &SnapshotWriter{blocks: blockWriter{w: w}, level: level}
}

// Write writes the next chunk, preceded by the version byte on the first call.
func (s *SnapshotWriter) Write(p []byte) (int, error) {
	if !s.started {
		s.started = true
		if _, err := s.blocks.w.Write([]byte{s.level}); err != nil {
			return 0, err
		}
	}
	return s.blocks.Write(p)
}

// Close ends the snapshot. It does not close the underlying writer.
func (s *SnapshotWriter) Close() error { return s.blocks.Close() }

// A SnapshotReader reads a snapshot. Its errors match ErrVersion or ErrMalformed, or come from the underlying reader.
type SnapshotReader struct {
	blocks   blockReader
	r        reader
	version  byte
	token    fencing.Token // last fencing token granted
	unread   int           // number of queues not read yet
	parts    map[requestKey]*partialRequest
	delayIDs map[uint64]bool // IDs of the lock delays read so far
}

// A requestKey identifies a lock request, which has one claim for each of its names.
type requestKey struct {
	Session sessions.ID
	Seq     uint64
}

// partialRequest collects the claims of one multi-name request as they are read.
type partialRequest struct {
	claims []*queue.Claim
	want   int // number of names in the request
}

// ReadSnapshot reads the head of a snapshot. Call Queue on the returned reader to read the queues.
func ReadSnapshot(src io.Reader) (*SnapshotReader, SnapshotHead, error) {
	var version [1]byte
	if err := readFull(src, version[:]); err != nil {
		return nil, SnapshotHead{}, err
	}
	switch {
	case version[0] > Version:
		return nil, SnapshotHead{}, &VersionError{version[0]}
	case version[0] == 0:
		return nil, SnapshotHead{}, malformed("snapshot version 0")
	}
	s := &SnapshotReader{blocks: blockReader{r: src}, version: version[0],
		parts: make(map[requestKey]*partialRequest), delayIDs: make(map[uint64]bool)}
	s.r = newStreamReader(&s.blocks)
	h := newDecoder(&s.r).head(s.version)
	s.token = h.Token
	s.unread = h.Queues
	if err := s.err(); err != nil {
		return nil, SnapshotHead{}, err
	}
	return s, h, nil
}

// err returns the first error. A stream error takes precedence over the decoding error that it caused.
func (s *SnapshotReader) err() error {
	if s.r.err != nil && s.blocks.err != nil && s.blocks.err != io.EOF {
		return s.blocks.err
	}
	return s.r.err
}

// Queue reads the next queue. It returns io.EOF after the last one, provided that the snapshot ends there too. The
// claims of multi-name requests are joined only at the end, so the caller must not ask a queue for its next grantable
// waiter (Next) before io.EOF.
func (s *SnapshotReader) Queue() (*queue.Queue, error) {
	if s.r.err == nil && s.unread == 0 {
		if !s.r.ensureBuffered(1) && s.blocks.err == io.EOF {
			return nil, s.finish()
		}
		s.r.fail("snapshot goes on after its last queue")
	}
	q := s.readQueue()
	if err := s.err(); err != nil {
		return nil, err
	}
	s.unread--
	return q, nil
}

// finish validates and joins the claims of each multi-name request. It returns io.EOF on success.
func (s *SnapshotReader) finish() error {
	for id, p := range s.parts {
		if len(p.claims) != p.want {
			return malformed("request %s/%d on %d names has %d parts", id.Session, id.Seq, p.want, len(p.claims))
		}
		slices.SortFunc(p.claims, func(a, b *queue.Claim) int { return strings.Compare(a.Queue().Name, b.Queue().Name) })
		first := p.claims[0]
		for i, c := range p.claims {
			// The parts share one set of timers, so their state and time limits must be equal.
			if c.Mode != queue.Exclusive || c.Holds() != first.Holds() || c.State != first.State || timeLimitsOf(c) != timeLimitsOf(first) || c.Value != first.Value {
				return malformed("request %s/%d on %d names: its parts differ", id.Session, id.Seq, p.want)
			}
			if i > 0 && c.Queue().Name == p.claims[i-1].Queue().Name {
				return malformed("claim %s/%d appears twice in %q", id.Session, id.Seq, c.Queue().Name)
			}
		}
		queue.Join(p.claims)
	}
	return io.EOF
}

func (s *SnapshotReader) readQueue() *queue.Queue {
	r := &s.r
	q := new(queue.Queue)
	fields := r.arrayLen(5, "queue")
	if r.err == nil && fields != 3 && (fields != 5 || s.version < 2) {
		r.fail("queue with %d fields", fields)
	}
	q.Name = r.name()
	holders := s.claims(maxListLen, "holders")
	waiters := s.claims(MaxWaiters, "waiters")
	if fields == 5 {
		s.limitAndDelays(q)
	}
	// The state flag Tries marks a non-blocking request. The flag Lingers lets the process keep the lock after a local
	// unlock, to reuse it. The flag Repeated marks a request that several RPCs have made, as when a caller retries.
	// c.Slots holds the indexes of granted semaphore permits, and Counted is the mode of a semaphore.
	for _, c := range holders {
		if r.err == nil && (!c.Holds() || c.Is(queue.Tries) || !q.Restore(c)) {
			r.fail("%q: %s/%d cannot hold it", q.Name, c.Session, c.Seq)
		}
	}
	for _, c := range waiters {
		if r.err == nil && (c.Holds() || len(c.Slots) > 0 || c.State&^(queue.Lingers|queue.Tries|queue.Repeated) != 0) {
			r.fail("%q: %s/%d is a waiter with the state of a holder", q.Name, c.Session, c.Seq)
		}
		if r.err == nil && (c.Mode == queue.Counted) != (q.Limit() > 0) {
			r.fail("%q: %s/%d waits for it in another mode", q.Name, c.Session, c.Seq)
		}
		if r.err == nil && c.Permits > q.Limit() {
			r.fail("%q: %s/%d waits for more permits than the lock has", q.Name, c.Session, c.Seq)
		}
		q.Wait(c)
	}
	return q
}

// limitAndDelays reads the fields that are present only if the lock is a semaphore or has a lock delay, which blocks
// grants for a while after a hold was lost.
func (s *SnapshotReader) limitAndDelays(q *queue.Queue) {
	r := &s.r
	limit := r.uint()
	if limit > MaxPermits {
		r.fail("%q: %d permits", q.Name, limit)
		return
	}
	q.SetLimit(uint32(limit))
	n := r.arrayLen(maxListLen, "delays")
	if r.err == nil && limit == 0 && n == 0 {
		r.fail("%q: plain queue in the long encoding", q.Name)
	}
	for i := 0; i < n && r.err == nil; i++ {
		r.array(2, "delay")
		delay := queue.Delay{ID: r.uint(), For: r.duration()}
		// A delay's ID is drawn from the fencing token counter, so it cannot exceed the counter.
		if r.err == nil && (delay.ID == 0 || delay.ID > uint64(s.token) || s.delayIDs[delay.ID]) {
			r.fail("%q: delay %d has an ID that was never assigned, or appears twice", q.Name, delay.ID)
		}
		s.delayIDs[delay.ID] = true
		q.AddDelay(delay)
	}
}
