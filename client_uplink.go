package quorumlock

import (
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/wire"
)

// An uplink is what a client has in place of a replica: a link to one, and after that ends to another. It is the backend
// of the client's holder.
type uplink struct {
	n *holder // nil until the first welcome

	dial    link.Dial
	jitter  *jitter
	log     *slog.Logger
	inSlot  bool // it leads to the owner of a slot of the fast tier
	hello   hello
	begun   link.Stream // that of the first welcome
	relied  bool        // by that welcome, a former incarnation has not given up what it holds
	home    *home       // its cluster; nil for a client of a slot
	cluster string      // of a client of a slot: the name of the slot's table
	moved   bool        // the cluster is another one than before
	onMove  func()      // is called when it follows another cluster
	release func()      // gives its identity free; may be nil
	metered link.Meter
	sending sync.Mutex // held while a frame is sent

	// mu is taken after n.mu.
	mu        sync.Mutex
	stream    atomic.Pointer[link.Stream] // nil while there is none; read without mu
	replica   uint64                      // at the other end
	greeted   time.Duration               // how long it took to make the link
	since     time.Duration
	asked     uint64
	questions map[uint64]chan answer
}

// resumable reports whether the client keeps its identity for its next incarnation.
func (u *uplink) resumable() bool { return u.hello.Mark != 0 }

// linked reports whether there is a link.
func (u *uplink) linked() bool { return u.behind() != 0 }

// behind returns the replica at the other end of the link, or 0.
func (u *uplink) behind() uint64 {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.current() == nil {
		return 0
	}
	return u.replica
}

// current returns the link, or nil while there is none.
func (u *uplink) current() link.Stream {
	if stream := u.stream.Load(); stream != nil {
		return *stream
	}
	return nil
}

func (u *uplink) sendOver(stream link.Stream, frame []byte) {
	if !link.IsDirect(stream) { // which may lead back to here
		u.sending.Lock()
		defer u.sending.Unlock()
	}
	if stream.Send(frame) != nil {
		stream.Close()
	}
}

// hear acts on a frame of the replica.
func (u *uplink) hear(frame []byte) error {
	if len(frame) == 0 {
		return errLink
	}
	switch frame[0] {
	case frameState:
		i, excerpt, err := splitGroup(frame, len(u.n.allGroups()))
		if err != nil {
			return err
		}
		g := u.n.allGroups()[i]
		if err = g.adopt(excerpt); u.inSlot {
			g.pushAgain()
		}
		return err
	case frameNotices:
		return u.hearNotices(frame)
	case frameLeader:
		var l leaderNotice
		if err := readJSON(frame, &l); err != nil || l.Group < 0 || l.Group >= len(u.n.allGroups()) {
			return errors.Join(err, errLink)
		}
		u.miss(l.Missing)
		u.n.mu.Lock()
		defer u.n.mu.Unlock()
		u.n.allGroups()[l.Group].setLeaderLocked(l.Replica, l.Term)
	case frameCluster:
		var c clusterRef
		if err := readJSON(frame, &c); err != nil || u.home == nil {
			return err
		}
		u.settle(c)
	case frameVerdict:
		var v verdict
		if err := readJSON(frame, &v); err != nil || v.Group < 0 || v.Group >= len(u.n.allGroups()) {
			return errors.Join(err, errLink)
		}
		u.n.allGroups()[v.Group].judge(&v)
	case frameAnswer:
		var a answer
		if err := readJSON(frame, &a); err != nil {
			return err
		}
		return u.answered(a)
	}
	return nil // a newer replica may say more
}

// hearNotices acts on effects that a replica tells of.
func (u *uplink) hearNotices(frame []byte) error {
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
		if notices[0].Group >= uint64(len(u.n.allGroups())) {
			return errLink
		}
		u.n.allGroups()[notices[0].Group].applyNotices(notices[:i])
		notices = notices[i:]
	}
	return nil
}

// hearTold is hearNotices for what an owner in this process tells.
func (u *uplink) hearTold(notices []wire.Notice) { u.n.allGroups()[0].applyNotices(notices) }

// Rooms for what is said to a slot, and heard of it. Nobody keeps that.
var (
	frameRoom  = sync.Pool{New: func() any { return new([]byte) }}
	noticeRoom = sync.Pool{New: func() any { return new([]wire.Notice) }}
)
