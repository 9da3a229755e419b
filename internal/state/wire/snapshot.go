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

// maxHolders is how many holders a queue is read with. No rule bounds those who share
// a lock, so this is more than there can be.
const maxHolders = 1 << 30

// A Head is the part of a snapshot before the queues.
type Head struct {
	Level    byte          // the feature level: it is the version in which the snapshot is written
	Token    fencing.Token // the last one granted
	Registry *sessions.Registry
	Queues   int   // how many follow
	Jobs     []Job // in the order of their names

	Origin Origin   // since version 3
	Pairs  []Paired // since version 4, in the order of their ids

	Clients Clients // since version 6

	// Since version 10. The lists are in the order of the clients' numbers.
	Identity Identity
	Hosted   []Hosted
	Bindings []Binding
}

// A Job is the last tick of a job that was claimed, and by which call.
type Job struct {
	Name string
	Tick int64
	By   sessions.ID // a process: its session is 0
	Call uint64
	At   int64 // Unix milliseconds, for display
}

// headFields is how many there are in a head of a version: one more in each from the second to the
// fourth and in the sixth, and three more in the tenth.
func headFields(version byte) int {
	n := 2 + min(int(version), 4)
	if version >= 6 {
		n++
	}
	if version >= 10 {
		n += 3
	}
	return n
}

// AppendHead appends h's encoding to b.
func AppendHead(b []byte, h Head) []byte {
	return encode(b, func(w writer) {
		w.array(headFields(max(h.Level, BaseVersion)))
		w.uint(uint64(h.Token))
		w.registry(h.Registry)
		w.uint(uint64(h.Queues))
		w.array(len(h.Jobs))
		for _, j := range h.Jobs {
			w.array(7)
			w.string(j.Name)
			w.int(j.Tick)
			w.session(j.By)
			w.uint(j.Call)
			w.int(j.At)
		}
		switch {
		case h.Level < 3:
		case h.Origin == (Origin{}):
			w.array(0)
		default:
			w.array(3)
			w.origin(h.Origin)
		}
		if h.Level >= 4 {
			w.pairs(h.Pairs)
		}
		if h.Level >= 6 {
			w.array(2)
			w.uint(h.Clients.Last)
			w.uint(h.Clients.Forgotten)
		}
		if h.Level >= 10 {
			w.array(4)
			w.identity(h.Identity)
			w.hostedSessions(h.Hosted)
			w.bindings(h.Bindings)
		}
	})
}

// AppendQueue appends l's encoding to b.
func AppendQueue(b []byte, l *queue.Queue) []byte {
	return encode(b, func(w writer) {
		plain := l.Limit() == 0 && len(l.Delays()) == 0
		if plain {
			w.array(3)
		} else {
			w.array(5)
		}
		w.string(l.Name)
		w.array(l.Holding())
		for c := range l.Holders() {
			w.claim(c)
		}
		w.array(l.Waiting())
		for c := range l.Waiters() {
			w.claim(c)
		}
		if plain {
			return
		}
		w.uint(uint64(l.Limit()))
		w.array(len(l.Delays()))
		for _, b := range l.Delays() {
			w.array(2)
			w.uint(b.ID)
			w.duration(b.For)
		}
	})
}

func (w writer) registry(registry *sessions.Registry) {
	n := 0
	for range registry.Processes() {
		n++
	}
	w.array(n)
	for p := range registry.Processes() {
		w.array(processFields(p))
		w.uint(p.Replica)
		w.uint(p.Epoch)
		w.uint(p.Renewal)
		w.uint(p.Batch)
		w.uint(p.Claimed)
		w.array(p.Len())
		for s := range p.Sessions() {
			w.array(4)
			w.uint(s.ID.Seq)
			w.uint(uint64(s.TTL / time.Millisecond))
			w.string(s.Owner)
			w.int(s.OpenedAt)
		}
		if IsClient(p) {
			w.duration(p.TTL)
			w.storage(p.Key)
		}
	}
}

func (w writer) duration(d time.Duration) { w.uint(uint64(d / time.Millisecond)) }

func (w writer) claim(c *queue.Claim) {
	if c.Plain() {
		w.array(7)
	} else {
		w.array(15)
	}
	w.uint(c.Session.Replica)
	w.uint(c.Session.Epoch)
	w.uint(c.Session.Seq)
	w.uint(c.Seq)
	w.uint(uint64(c.Mode))
	w.uint(uint64(c.Token))
	w.int(c.At)
	if c.Plain() {
		return
	}
	w.uint(uint64(c.Permits))
	w.array(len(c.Slots))
	for _, slot := range c.Slots {
		w.uint(uint64(slot))
	}
	terms := termsOf(c)
	w.duration(terms.MaxHold)
	w.duration(terms.MinHold)
	w.duration(terms.Delay)
	w.uint(uint64(c.State))
	w.uint(uint64(len(c.Parts())))
	w.string(c.Value)
}

func termsOf(c *queue.Claim) queue.Terms {
	if c.Terms == nil {
		return queue.Terms{}
	}
	return *c.Terms
}

// A SnapshotWriter writes a snapshot: what AppendHead gave, then every queue that
// the head counted, in pieces of any size.
type SnapshotWriter struct {
	blocks blockWriter
	level  byte
	begun  bool
}

// NewSnapshotWriter returns a SnapshotWriter that writes to w, at the level of the head.
func NewSnapshotWriter(w io.Writer, level byte) *SnapshotWriter {
	return &SnapshotWriter{blocks: blockWriter{w: w}, level: level}
}

// Write writes the next piece.
func (s *SnapshotWriter) Write(p []byte) (int, error) {
	if !s.begun {
		s.begun = true
		if _, err := s.blocks.w.Write([]byte{s.level}); err != nil {
			return 0, err
		}
	}
	return s.blocks.Write(p)
}

// Close ends the snapshot. It does not close the underlying writer.
func (s *SnapshotWriter) Close() error { return s.blocks.Close() }

// A SnapshotReader reads what a SnapshotWriter wrote. Its errors match ErrVersion
// or ErrMalformed, or are those of the underlying reader.
type SnapshotReader struct {
	blocks  blockReader
	r       reader
	version byte
	token   fencing.Token // the last one granted
	lines   int           // yet to come
	parts   map[claimID]*partsOf
	bars    map[uint64]bool // those that were met
}

// A claimID is what a claim is known by.
type claimID struct {
	Session sessions.ID
	Seq     uint64
}

// partsOf are the claims of one acquisition of several names, as they are met.
type partsOf struct {
	claims []*queue.Claim
	want   int
}

// ReadSnapshot reads the head of a snapshot. Queue gives the queues after it.
func ReadSnapshot(src io.Reader) (*SnapshotReader, Head, error) {
	var version [1]byte
	if err := readFull(src, version[:]); err != nil {
		return nil, Head{}, err
	}
	switch {
	case version[0] > Version:
		return nil, Head{}, &VersionError{version[0]}
	case version[0] == 0:
		return nil, Head{}, malformed("snapshot version 0")
	}
	s := &SnapshotReader{blocks: blockReader{r: src}, version: version[0],
		parts: make(map[claimID]*partsOf), bars: make(map[uint64]bool)}
	s.r = newStreamReader(&s.blocks)
	h := Head{Registry: new(sessions.Registry), Level: max(s.version, BaseVersion)}
	fields := headFields(s.version)
	s.r.array(fields, "snapshot head")
	h.Token = fencing.Token(s.r.uint())
	s.r.registry(h.Registry, s.version)
	h.Queues = int(min(s.r.uint(), 1<<40))
	s.token, s.lines = h.Token, h.Queues
	if fields > 3 {
		h.Jobs = s.r.jobs()
	}
	if fields > 4 {
		switch n := s.r.arrayLen(3, "origin"); n {
		case 0:
		case 3:
			h.Origin = s.r.origin()
		default:
			s.r.fail("origin with %d fields", n)
		}
	}
	if fields > 5 {
		h.Pairs = s.r.pairs()
	}
	if fields > 6 {
		s.r.array(2, "clients")
		h.Clients = Clients{Last: s.r.uint(), Forgotten: s.r.uint()}
	}
	if fields > 7 {
		s.r.array(4, "identity")
		h.Identity, h.Hosted, h.Bindings = s.r.identity(), s.r.hostedSessions(), s.r.bindings()
	}
	if err := s.err(); err != nil {
		return nil, Head{}, err
	}
	return s, h, nil
}

// err returns what went wrong. When it was the stream that failed, that is the
// reason, and not what became of the decoding.
func (s *SnapshotReader) err() error {
	if s.r.err != nil && s.blocks.err != nil && s.blocks.err != io.EOF {
		return s.blocks.err
	}
	return s.r.err
}

// Queue reads the next queue. It returns io.EOF after the last one, and only if the
// snapshot ends there too. Claims on several names are joined once all of them were
// met, so nothing can be said of who is next before the end.
func (s *SnapshotReader) Queue() (*queue.Queue, error) {
	if s.r.err == nil && s.lines == 0 {
		if !s.r.ready(1) && s.blocks.err == io.EOF {
			return nil, s.end()
		}
		s.r.fail("snapshot goes on after its last queue")
	}
	l := s.line()
	if err := s.err(); err != nil {
		return nil, err
	}
	s.lines--
	return l, nil
}

// end joins the claims of each acquisition of several names.
func (s *SnapshotReader) end() error {
	for id, p := range s.parts {
		if len(p.claims) != p.want {
			return malformed("claim %s/%d on %d names is one on %d", id.Session, id.Seq, p.want, len(p.claims))
		}
		slices.SortFunc(p.claims, func(a, b *queue.Claim) int { return strings.Compare(a.Queue().Name, b.Queue().Name) })
		first := p.claims[0]
		for i, c := range p.claims {
			// Their times run once for all of them, so no part may have others.
			if c.Mode != queue.Exclusive || c.Holds() != first.Holds() || c.State != first.State || termsOf(c) != termsOf(first) || c.Value != first.Value {
				return malformed("claim %s/%d on %d names: its parts differ", id.Session, id.Seq, p.want)
			}
			if i > 0 && c.Queue().Name == p.claims[i-1].Queue().Name {
				return malformed("claim %s/%d stands twice in %q", id.Session, id.Seq, c.Queue().Name)
			}
		}
		queue.Join(p.claims)
	}
	return io.EOF
}

func (r *reader) registry(registry *sessions.Registry, version byte) {
	n := r.arrayLen(1<<30, "processes")
	for i := 0; i < n && r.err == nil; i++ {
		fields := r.arrayLen(clientFields, "process")
		p := sessions.Process{Replica: r.uint(), Epoch: r.uint(), Renewal: r.uint(), Batch: r.uint(), Claimed: r.uint()}
		long := fields == clientFields && sessions.IsClient(p.Replica)
		if r.err == nil && (p.Replica == 0 || p.Epoch == 0 || fields != replicaFields && !long) {
			r.fail("process %d.%d with %d fields", p.Replica, p.Epoch, fields)
		}
		own := r.sessions(&p)
		if long {
			r.client(&p, version)
		}
		if r.err == nil && !registry.Restore(p) {
			r.fail("replica %d stands twice", p.Replica)
		}
		for _, s := range own {
			if r.err == nil && registry.Session(s.ID) != nil {
				r.fail("session %s stands twice", s.ID)
			}
			if r.err == nil {
				registry.Open(s)
			}
		}
	}
}

func (r *reader) sessions(p *sessions.Process) (own []sessions.Session) {
	n := r.arrayLen(1<<30, "sessions")
	for i := 0; i < n && r.err == nil; i++ {
		r.array(4, "session")
		s := sessions.Session{ID: sessions.ID{Replica: p.Replica, Epoch: p.Epoch, Seq: r.uint()}}
		s.TTL, s.Owner, s.OpenedAt = r.ttl(), r.text(MaxOwner, "owner"), r.int()
		own = append(own, s)
	}
	return own
}

func (r *reader) jobs() (jobs []Job) {
	n := r.arrayLen(MaxJobs, "jobs")
	for i := 0; i < n && r.err == nil; i++ {
		r.array(7, "job")
		j := Job{Name: r.name(), Tick: r.int(), By: r.session(), Call: r.uint(), At: r.int()}
		if r.err == nil && i > 0 && j.Name <= jobs[i-1].Name {
			r.fail("job %q out of order", j.Name)
		}
		if r.err == nil && (j.By.Replica == 0 || j.By.Epoch == 0 || j.By.Seq != 0) {
			r.fail("job %q by %s, which is no process", j.Name, j.By)
		}
		jobs = append(jobs, j)
	}
	return jobs
}

func (r *reader) ttl() time.Duration {
	ms := r.uint()
	if ms > uint64(MaxTTL/time.Millisecond) {
		r.fail("TTL of %d ms", ms)
		return 0
	}
	return time.Duration(ms) * time.Millisecond
}

func (s *SnapshotReader) line() *queue.Queue {
	r := &s.r
	l := new(queue.Queue)
	fields := r.arrayLen(5, "queue")
	if r.err == nil && fields != 3 && (fields != 5 || s.version < 2) {
		r.fail("queue with %d fields", fields)
	}
	l.Name = r.name()
	holders := s.claims(maxHolders, "holders")
	waiters := s.claims(MaxWaiters, "waiters")
	if fields == 5 {
		s.extras(l)
	}
	for _, c := range holders {
		if r.err == nil && (!c.Holds() || c.Is(queue.Tries) || !l.Restore(c)) {
			r.fail("%q: %s/%d cannot hold it", l.Name, c.Session, c.Seq)
		}
	}
	for _, c := range waiters {
		if r.err == nil && (c.Holds() || len(c.Slots) > 0 || c.State&^(queue.Lingers|queue.Tries|queue.Repeated) != 0) {
			r.fail("%q: %s/%d waits for it and has it", l.Name, c.Session, c.Seq)
		}
		if r.err == nil && (c.Mode == queue.Counted) != (l.Limit() > 0) {
			r.fail("%q: %s/%d waits for it in another mode", l.Name, c.Session, c.Seq)
		}
		if r.err == nil && c.Permits > l.Limit() {
			r.fail("%q: %s/%d waits for more than there is", l.Name, c.Session, c.Seq)
		}
		l.Wait(c)
	}
	return l
}

// extras reads what only a queue that is counted or delayed has.
func (s *SnapshotReader) extras(l *queue.Queue) {
	r := &s.r
	limit := r.uint()
	if limit > MaxPermits {
		r.fail("%q: %d permits", l.Name, limit)
		return
	}
	l.SetLimit(uint32(limit))
	n := r.arrayLen(maxHolders, "delays")
	if r.err == nil && limit == 0 && n == 0 {
		r.fail("%q: a plain queue that is written as another", l.Name)
	}
	for i := 0; i < n && r.err == nil; i++ {
		r.array(2, "delay")
		b := queue.Delay{ID: r.uint(), For: r.term()}
		if r.err == nil && (b.ID == 0 || b.ID > uint64(s.token) || s.bars[b.ID]) {
			r.fail("%q: delay %d was never set, or stands twice", l.Name, b.ID)
		}
		s.bars[b.ID] = true
		l.AddDelay(b)
	}
}
