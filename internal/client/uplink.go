package client

import (
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// An Uplink is what a client has in place of a replica: a link to one, and after that ends to another. It is the backend
// of the client's holder.
type Uplink struct {
	Holder *session.Holder // nil until the first welcome

	dial    link.Dial
	jitter  *proc.Jitter
	log     *slog.Logger
	inSlot  bool // it leads to the owner of a slot of the fast tier
	hello   protocol.Hello
	begun   link.Stream // that of the first welcome
	relied  bool        // by that welcome, a former incarnation has not given up what it holds
	home    *home       // its cluster; nil for a client of a slot
	cluster string      // of a client of a slot: the name of the slot's table
	moved   bool        // the cluster is another one than before
	onMove  func()      // is called when it follows another cluster
	release func()      // gives its identity free; may be nil
	metered link.Meter

	assumedElection time.Duration         // the cluster's election timeout, until the first welcome says it
	scheduling      *proc.SchedulingMeter // of the node
	departure       departure
	detaching       atomic.Bool // it has asked a replica to detach it

	carriers    carriers    // of its links to slots; a client of a slot has none
	carrier     *carrier    // its link as one of them; nil if the replica takes no streams
	multiplexes atomic.Bool // the replica behind its last link does

	// mu is taken after Env.Mu.
	mu        sync.Mutex
	stream    atomic.Pointer[link.Stream] // nil while there is none; read without mu
	replica   uint64                      // at the other end
	greeted   time.Duration               // how long it took to make the link
	spared    bool                        // the other end lets a client of a slot be dormant
	since     time.Duration
	pushed    []pushedBatch // by group
	asked     uint64
	questions map[uint64]chan protocol.Answer
}

// Resumable reports whether the client keeps its identity for its next incarnation.
func (u *Uplink) Resumable() bool { return u.hello.Mark != 0 }

// Linked reports whether there is a link.
func (u *Uplink) Linked() bool { return u.behind() != 0 }

// behind returns the replica at the other end of the link, or 0.
func (u *Uplink) behind() uint64 {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.Current() == nil {
		return 0
	}
	return u.replica
}

// Current returns the link, or nil while there is none.
func (u *Uplink) Current() link.Stream {
	if stream := u.stream.Load(); stream != nil {
		return *stream
	}
	return nil
}

// sendOver does not block: a link is an outbox, a multiplexed stream or a pipe.
func sendOver(stream link.Stream, frame []byte) {
	if stream.Send(frame) != nil {
		stream.Close()
	}
}

// hear acts on a frame of the replica.
func (u *Uplink) hear(frame []byte) error {
	if len(frame) == 0 {
		return protocol.ErrMalformed
	}
	switch frame[0] {
	case protocol.FrameState:
		i, excerpt, err := protocol.SplitGroup(frame, len(u.Holder.Groups()))
		if err != nil {
			return err
		}
		g := u.Holder.Groups()[i]
		if err = g.Adopt(excerpt); u.inSlot {
			g.Resend()
		}
		return err
	case protocol.FrameNotices:
		return u.hearNotices(frame)
	case protocol.FrameStreams:
		if u.carrier == nil {
			return protocol.ErrMalformed
		}
		_, err := u.carrier.Deliver(frame)
		return err
	case protocol.FrameLeader:
		var l protocol.LeaderNotice
		if err := protocol.ReadJSON(frame, &l); err != nil || l.Group < 0 || l.Group >= len(u.Holder.Groups()) {
			return errors.Join(err, protocol.ErrMalformed)
		}
		u.miss(l.Missing)
		u.departure.wanted.Store(l.Slow)
		u.Holder.Mu.Lock()
		defer u.Holder.Mu.Unlock()
		u.Holder.Groups()[l.Group].SetLeaderLocked(l.Replica, l.Term)
	case protocol.FrameCluster:
		var c protocol.ClusterRef
		if err := protocol.ReadJSON(frame, &c); err != nil || u.home == nil {
			return err
		}
		u.settle(c)
	case protocol.FrameVerdict:
		var v protocol.Verdict
		if err := protocol.ReadJSON(frame, &v); err != nil || v.Group < 0 || v.Group >= len(u.Holder.Groups()) {
			return errors.Join(err, protocol.ErrMalformed)
		}
		u.Holder.Groups()[v.Group].ApplyVerdict(&v)
	case protocol.FrameAnswer:
		var a protocol.Answer
		if err := protocol.ReadJSON(frame, &a); err != nil {
			return err
		}
		return u.answered(a)
	}
	return nil // a newer replica may say more
}

// hearNotices acts on effects that a replica tells of.
func (u *Uplink) hearNotices(frame []byte) error {
	room := noticeRoom.Get().(*[]wire.Notice)
	defer noticeRoom.Put(room)
	notices, err := wire.DecodeNoticesInto(*room, frame[1:])
	*room = notices
	if err != nil {
		return err
	}
	for len(notices) > 0 {
		i := 1
		for i < len(notices) && notices[i].Group == notices[0].Group {
			i++
		}
		if notices[0].Group >= uint64(len(u.Holder.Groups())) {
			return protocol.ErrMalformed
		}
		u.Holder.Groups()[notices[0].Group].ApplyNotices(notices[:i])
		notices = notices[i:]
	}
	return nil
}

// ApplyNotices is hearNotices for what an owner in this process tells.
func (u *Uplink) ApplyNotices(notices []wire.Notice) { u.Holder.Groups()[0].ApplyNotices(notices) }

// Rooms for what is said to a slot, and heard of it. Nobody keeps that.
var (
	frameRoom  = sync.Pool{New: func() any { return new([]byte) }}
	noticeRoom = sync.Pool{New: func() any { return new([]wire.Notice) }}
)
