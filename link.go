package quorumlock

import (
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strings"
	"sync"
	"time"
	"unsafe"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// A client is a process without a replica. It is a node whose batches go to a replica over a link, and
// whose effects come back over it. This file has what both ends say to each other. client.go is the client's end, which
// asks by the functions in quorum.go; serve.go is the replica's, guests.go has what it accepts, and reads.go what it
// answers. The argument is in docs/design/clients.md.

// clientLevel is the lowest feature level that knows clients.
const clientLevel = 6

// resumeLevel is the lowest one that knows clients that can be resumed.
const resumeLevel = 8

const (
	// maxLate is how many requests of a client may wait for a decision of the application.
	maxLate = 1 << 13
	// maxWaiting is how many bytes may wait for a client that is slow to read, beside what it is shown of the
	// state. Beyond that its link ends, and it is shown the state when it comes again.
	maxWaiting = 32 << 20
)

// The first byte of a frame says what follows.
const (
	frameHello    = 'h' // client: a hello
	frameEntry    = 'e' // client: the number of a group, and an entry for its log
	frameQuestion = 'q' // client: a question
	frameWelcome  = 'w' // replica: a welcome
	frameState    = 's' // replica: the number of a group, and an excerpt of its state
	frameNotices  = 'n' // replica: effects that came after it
	frameLeader   = 'l' // replica: a leaderNotice
	frameAnswer   = 'a' // replica: an answer
	frameVerdict  = 'v' // replica: a verdict
	frameOffer    = 'o' // replica to replica, first of all: which slot it hands over
	frameSlot     = 'f' // to a replica, first of all: a slotHello
	frameCluster  = 'c' // replica: a clusterRef, once the cluster has an id, and first of all over a link to a slot
	frameConfirm  = 'y' // replica, before it begins an incarnation: is the client still there? Client: it is
)

// A slotHello says to which slot of the fast tier a client is to be linked. A replica that passes the link on says whose it is.
type slotHello struct {
	Slot       int
	Name, Host string

	// From a client, unless it is of an older version: its cluster, and its secret there.
	Home   *clusterRef `json:",omitempty"`
	Secret []byte      `json:",omitempty"`
}

func readSlotHello(frame []byte) (h slotHello, err error) {
	if err = readJSON(frame, &h); err == nil && (h.Slot < 0 || h.Slot >= fastSlots) {
		err = errLink
	}
	return h, err
}

type hello struct {
	Secret []byte // by which the client is known again
	TTL    time.Duration
	Level  byte // the highest feature level that it speaks

	Mark   uint64 // of a client that can be resumed: tells its incarnation from those that begin at the same time
	Client uint64 // which it was, and from where it counted, over a link before
	First  uint64

	Known []lockfsm.Sum // by group: what it knows to have there

	// Older versions send none of these.
	Link   uint64      // counts the attempts of the process, from 1
	Home   *clusterRef `json:",omitempty"` // the cluster that it wants; nil for any
	Former uint64      `json:",omitempty"` // its highest number in other clusters
}

type welcome struct {
	Client          sessions.ID
	Cluster         string // its name
	Replica         uint64 // that speaks
	Groups          int
	ElectionTimeout time.Duration
	Refused         string // why not, or ""
	refusal

	ID, Parent string `json:",omitempty"` // of the cluster, and of the one whose backup it restored, if they have one
	Stranger   bool   `json:",omitempty"` // the client is of another cluster
	Serves     bool   `json:",omitempty"` // and that is the only reason to refuse it

	// To a client that can be resumed:
	First     uint64        // from where this incarnation counts its batches
	TTL       time.Duration // by which the cluster knows it
	Relied    bool          // a former incarnation has not given up what it holds
	TakenOver bool          // another one has begun after this one
}

// omitted is what a replica took out of a batch: an acquire or a call, by its number.
type omitted struct {
	Group               int
	Session, Hold, Call uint64
}

// A verdict says why.
type verdict struct {
	omitted
	Late bool // it is not decided yet, and another verdict follows
	refusal
}

// A leaderNotice says who leads, and while nobody does, who is missing.
type leaderNotice struct {
	Group         int
	Replica, Term uint64
	Missing       string `json:",omitempty"`
}

// An outgoing is a frame, or notices that share one with others.
type outgoing struct {
	frame   []byte
	notices []byte // so many, encoded
	count   int
	told    []wire.Notice // the same for a client in this process, not encoded
	notice  *wire.Notice
	held    *HeldError // in the notice's detail
	last    error      // why the link ends after the frame, or nil
}

// maxSpare is the longest room that a link keeps for what it says next.
const maxSpare = 1 << 14

// A question is a read. What it asks says which of the other fields count.
type question struct {
	Number uint64
	What   string
	Group  int
	Name   string
	Prefix string
	After  string          // the last name that was read
	Hosted *hostedQuestion `json:",omitempty"`
}

// clipped cuts off what is too long to change the answer, since a question may be kept for long.
func (q question) clipped() question {
	for _, text := range []*string{&q.Name, &q.Prefix, &q.After} {
		*text = strings.Clone((*text)[:min(len(*text), MaxNameLen+1)])
	}
	return q
}

// What a question can ask.
const (
	askLock     = "lock"  // Name
	askLocks    = "locks" // Prefix, After: page after page, and then an empty one
	askSessions = "sessions"
	askClients  = "clients"
	askMembers  = "members"
	askJobs     = "jobs"   // Prefix
	askTick     = "tick"   // Name: the last one of a job, as the replica has it
	askQuorum   = "quorum" // Group: whether a majority answers
	askWatch    = "watch"  // Prefix: events in answer after answer
	askMore     = "more"   // Number, of a question with many answers: one was read
	askEnd      = "end"    // Number, of such a question
	askHosted   = "hosted" // Hosted: of a replica, what a hosted session wants in a slot
	askSlot     = "slot"   // of the owner of one: how much is in it
	askDetach   = "detach" // nothing: the client gives up what it holds, for its next incarnation
)

// An answer to a question. A watch has many.
type answer struct {
	Number  uint64
	Failed  bool // the replica could not tell in time: another one may
	Unknown bool // it does not know the question
	refusal
	Body json.RawMessage
}

// err returns the error of a question that another replica would not answer either, or nil.
func (a *answer) err() error {
	if a.Unknown {
		return fmt.Errorf("%w: the replica behind the link is of an older version, which cannot answer this: upgrade it", ErrFormat)
	}
	return a.refusal.err()
}

// A linkedTo is the replica through which a client speaks.
type linkedTo struct {
	to    uint64
	since time.Time // zero if it did so before this replica heard of it
}

// A relay is what a replica has to say for clients in one group. n.mu guards it.
type relay struct {
	renewals map[uint64]wire.Command // for the next entry; nil if none is due
	round    *clock.Timer            // ends the gathering for that entry
	roundEnd time.Duration           // when, as Node.age counts
	waiting  []relayed               // entries that are not proposed yet
	senders  int                     // that propose them
}

// A passedRenewal is the last renewal of a client that a replica passed on, and the last that it saw applied.
type passedRenewal struct{ passed, applied uint64 }

// errLink ends a link over which something came that neither end says.
var errLink = errors.New("quorumlock: malformed frame of a client")

func jsonFrame(kind byte, v any) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		panic(err) // no type here can fail
	}
	return append([]byte{kind}, b...)
}

func readJSON(frame []byte, v any) error {
	if err := json.Unmarshal(frame[1:], v); err != nil {
		return fmt.Errorf("%w: %w", errLink, err)
	}
	return nil
}

var errMoved = errors.New("quorumlock: replica is of another cluster than before")

// errBehind is why a client turns away from a replica that has not applied yet that the client was forgotten and began
// anew. Were it to speak under its former number and then under the present one again, it would number its batches
// from 1 once more, and the cluster would take them for those that it has applied.
var errBehind = errors.New("quorumlock: replica knows only a former incarnation of this client")

// errRace has a client try again, which begins after the other one then. Its replica does not do that for it: the process may be dead,
// and the other one its successor.
var errRace = errors.New("quorumlock: another process has resumed this client at the same time")

// groupFrame is a frame that is about one group.
func groupFrame(kind byte, group int, b []byte) []byte {
	frame := make([]byte, 0, 2+len(b))
	return append(append(frame, kind, byte(group)), b...)
}

// noticeOf is what a client is told of an effect. Its texts are those of the effect.
func noticeOf(group int, e *lockfsm.Effect) wire.Notice {
	return wire.Notice{Group: uint64(group), Kind: uint8(e.Kind), Cause: uint8(e.Cause), Session: e.Session, Hold: e.Hold,
		N: e.N, Token: e.Token, Name: e.Name, Note: e.Note}
}

func effectOf(x *wire.Notice) lockfsm.Effect {
	return lockfsm.Effect{Kind: lockfsm.Kind(x.Kind), Cause: lockfsm.Cause(x.Cause), Session: x.Session, Hold: x.Hold,
		N: x.N, Token: x.Token, Name: x.Name, Note: x.Note}
}

// ofClient reports whether a client may give a command. The others end what belongs to somebody else, or are for
// replicas alone.
func ofClient(client uint64, c *wire.Command) bool {
	switch c.Op {
	case wire.Open, wire.Close, wire.Acquire, wire.Release, wire.Cancel, wire.Take, wire.Linger, wire.Settle, wire.Start,
		wire.Downgrade, wire.Publish, wire.HandOver, wire.Claim, wire.Ask, wire.Resize, wire.Forget:
		return true
	case wire.Evict:
		return c.More.Who.Replica == client
	}
	return false
}

// takes reports whether a slot is to hear a command of a client. What belongs elsewhere would only take up room, and be shown in lists.
func (t *slotTerm) takes(c *wire.Command) bool {
	name := c.Name
	switch c.Op {
	case wire.Claim, wire.Forget: // jobs are strict
		return false
	case wire.Take, wire.Linger:
		if name = c.More.Names[0]; len(c.More.Names) > 1 {
			return false
		}
	case wire.Acquire:
	default:
		return true
	}
	return isFast(name) && slotOf(name) == t.slot
}

func newSecret() []byte {
	secret := make([]byte, sha256.Size)
	_, _ = rand.Read(secret) // it never fails
	return secret
}

// keyOf returns by what the cluster knows a client again. If the client has a certificate, its secret counts only with
// the name in that. The two kinds of keys never meet, since all secrets have the length of a sum.
func keyOf(name string, secret []byte) [16]byte {
	sum := sha256.Sum256(secret)
	if name != "" {
		sum = sha256.Sum256(append([]byte(name+"\x00"), sum[:]...))
	}
	return [16]byte(sum[:16])
}

var (
	errSlow      = errors.New("quorumlock: client reads too slowly")
	errForgotten = errors.New("quorumlock: client was forgotten: it was not renewed")
	errFull      = errors.New("quorumlock: this replica has as many clients as it may have")
)

// Rooms for what is said to a slot, and heard of it. Nobody keeps that.
var (
	frameRoom  = sync.Pool{New: func() any { return new([]byte) }}
	noticeRoom = sync.Pool{New: func() any { return new([]wire.Notice) }}
)

// put queues a frame for the client.
func (s *served) put(frame []byte) {
	s.n.mu.Lock()
	defer s.n.mu.Unlock()
	s.putLocked(outgoing{frame: frame})
}

// tellLocked queues a notice for the client, which keeps nothing of it. n.mu is held.
func (s *served) tellLocked(x *wire.Notice) {
	last := len(s.out) - 1
	if last < 0 || s.out[last].count == 0 || s.ctx.Err() != nil || s.size > maxWaiting {
		o := outgoing{count: 1}
		if s.near {
			o.told = append(s.spare.told[:0], *x)
		} else {
			o.notices = wire.AppendNotice(s.spare.notices[:0], x)
		}
		s.spare = outgoing{}
		s.putLocked(o)
		return
	}
	o := &s.out[last]
	if o.count++; s.near { // it hears this at once
		o.told = append(o.told, *x)
		return
	}
	before := len(o.notices)
	o.notices = wire.AppendNotice(o.notices, x)
	s.size += len(o.notices) - before
}

// putLocked queues something for the client. n.mu is held.
func (s *served) putLocked(o outgoing) {
	if s.size > maxWaiting {
		s.end(errSlow)
	}
	if s.ctx.Err() != nil { // what was not decided because of that is not denied
		s.out = nil // an entry is told whole or not at all: what the client misses of it, it takes for left out
		return
	}
	if len(o.frame) == 0 || o.frame[0] != frameState {
		s.size += int(unsafe.Sizeof(o)) + len(o.frame) + len(o.notices)
	}
	if o.held != nil {
		s.size += len(o.held.Holders) * int(unsafe.Sizeof(Holder{}))
	}
	if s.out = append(s.out, o); !s.writing {
		s.writing = true
		s.work.Go(s.write)
	}
}

// write sends what is queued, until there is no more. A link that says nothing has no goroutine for it.
func (s *served) write() { s.writeFor(math.MaxInt) }

// writeFor is write for a goroutine that has other things to do.
func (s *served) writeFor(rounds int) {
	var out []outgoing
	for range rounds {
		s.n.mu.Lock()
		s.reuseLocked(out)
		out = s.out
		s.out, s.size, s.writing = s.sent[:0], 0, len(out) > 0
		s.sent = nil
		s.n.mu.Unlock()
		if len(out) == 0 {
			return
		}
		if err := s.send(out); err != nil {
			s.end(err)
			return
		}
	}
	s.n.mu.Lock()
	defer s.n.mu.Unlock()
	s.reuseLocked(out)
	if s.ctx.Err() == nil {
		s.work.Go(s.write)
	}
}

// reuseLocked keeps the room of what was sent for what is said next. n.mu is held.
func (s *served) reuseLocked(sent []outgoing) {
	if len(sent) == 1 && cap(sent[0].notices) <= maxSpare && cap(sent[0].told) <= maxSpare/64 { // as nearly always
		s.spare = outgoing{notices: sent[0].notices, told: sent[0].told}
		clear(s.spare.told)
	}
	if clear(sent); cap(sent) <= maxSpare {
		s.sent = sent
	}
}

// send sends notices that follow each other in one frame: a client needs all of an entry at once.
func (s *served) send(out []outgoing) error {
	var near *uplink
	if s.near { // and hears directly, unless its link has just begun
		near, _ = link.Near(s.stream).(*uplink)
	}
	body, count, told := s.body[:0], 0, []wire.Notice(nil)
	defer func() { s.body = body[:0] }()
	flush := func() error {
		if count == 0 {
			return nil
		}
		if near != nil {
			near.hearTold(told)
			count = 0
			return nil
		}
		frame := append(wire.AppendNoticeCount(append(make([]byte, 0, len(body)+8), frameNotices), count), body...)
		body, count = body[:0], 0
		return s.stream.Send(frame)
	}
	for i := range out {
		o := &out[i]
		if o.notice != nil {
			detail, _ := json.Marshal(o.held) // it has nothing that could fail
			o.notice.Detail = string(detail)
			o.told, o.count = []wire.Notice{*o.notice}, 1
		}
		switch {
		case o.count == 0:
			if err := flush(); err != nil {
				return err
			}
			if err := cmp.Or(s.stream.Send(o.frame), o.last); err != nil {
				return err
			}
		case near != nil && count == 0:
			told, count = o.told, o.count
		case near != nil:
			told, count = append(told, o.told...), count+o.count
		default:
			for i := range o.told {
				body = wire.AppendNotice(body, &o.told[i])
			}
			body, count = append(body, o.notices...), count+o.count
		}
	}
	return flush()
}

// resume has the incarnation of a client that can be resumed begin in each group, or finds that it has. The first group
// decides which incarnation is the next.
func (s *served) resume(w *welcome) error {
	n, h := s.n, &s.hello
	if h.Client == s.id.Replica {
		s.first = h.First
	}
	begun, next, confirmed := n.age(), uint64(0), false
	for _, g := range n.groups {
		for {
			p, err := g.processOf(s.id)
			turn := p.Batch / sessions.Numbers
			if s.first == 0 && turn > 0 && p.Batch%sessions.Numbers == h.Mark { // the welcome got lost
				s.first = p.Batch
			}
			if s.first != 0 {
				next = s.first
			} else if next == 0 {
				next = (turn+1)*sessions.Numbers + h.Mark
			}
			switch {
			case err != nil:
				return err
			case s.first == 0 && h.Client > s.id.Replica && turn > 0: // this replica has not heard yet that it was forgotten
				return errForgotten
			case s.first != 0 && turn > next/sessions.Numbers, s.first == 0 && h.First != 0 && turn > 0:
				return ErrTakenOver
			case s.first == 0 && p.Batch > next-h.Mark:
				return errRace
			case turn == next/sessions.Numbers && p.Batch >= next:
				w.Relied = w.Relied || p.Renewal%sessions.Numbers != 0
				if w.TTL == 0 || p.TTL < w.TTL {
					w.TTL = p.TTL
				}
			case s.ctx.Err() != nil:
				return s.ctx.Err()
			case g.level() < resumeLevel:
				return fmt.Errorf("%w: the cluster has feature level %d, and an identity needs %d: upgrade all replicas", ErrFormat, g.level(), resumeLevel)
			case n.age()-begun > n.opts.ElectionTimeout:
				return n.noQuorum()
			case s.first == 0 && !confirmed:
				if err := s.confirm(); err != nil {
					return err
				}
				begun, confirmed = n.age(), true
				continue
			default:
				g.beginFrom(s, next)
				continue
			}
			break
		}
	}
	w.First = s.first
	return nil
}

// A relayed entry is one of a client.
type relayed struct {
	of    *served
	entry []byte
}

// resumable reports whether the client keeps its identity for its next incarnation.
func (u *uplink) resumable() bool { return u.hello.Mark != 0 }
