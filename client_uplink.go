package quorumlock

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	mathrand "math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/raft"
	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// An uplink is what a client has in place of a replica: a link to one, and after that ends to another.
type uplink struct {
	n       *Node
	dial    link.Dial
	jitter  *jitter
	log     *slog.Logger
	hello   hello
	begun   link.Stream // that of the first welcome
	client  sessions.ID // as it was then
	home    *home       // its cluster; nil for a client of a slot
	cluster string      // of a client of a slot: the name of the slot's table
	moved   bool        // the cluster is another one than before
	// What a former incarnation held. Of unsure ones nobody can say how much of their MaxHold is left.
	inherited, unsure []*Hold
	release           func()     // gives its identity free; may be nil
	sending           sync.Mutex // held while a frame is sent

	// mu is taken after n.mu.
	mu        sync.Mutex
	stream    atomic.Pointer[link.Stream] // nil while there is none; read without mu
	replica   uint64                      // at the other end
	greeted   time.Duration               // how long it took to make the link
	since     time.Duration
	asked     uint64
	questions map[uint64]chan answer
}

// openRouted is openClient with all that is known of the way to the cluster.
func openRouted(ctx context.Context, o Options, route link.Route) (*Node, error) {
	if err := checkCtx(ctx); err != nil {
		return nil, err
	}
	o.identity = route.Identity
	o.fillDefaults()
	u := &uplink{dial: route.Dial, jitter: o.jitter, log: o.Logger, hello: hello{Secret: newSecret(), TTL: min(o.SessionTTL.Truncate(time.Millisecond), maxClientTTL), Level: o.level},
		questions: make(map[uint64]chan answer)}
	if o.chained { // see news
		u.log = slog.New(slog.DiscardHandler)
	}
	if id := o.identity; id != nil {
		u.hello.Secret, u.hello.Mark, u.release = id.Secret, 1+mathrand.Uint64N(sessions.Numbers/2), id.Release
	}
	if !o.chained {
		u.home = newHome(route, u.hello.Secret)
	}
	stream, w, err := u.connect(ctx)
	if err != nil {
		return nil, err
	}
	if u.home != nil {
		u.home.since = o.trust()
	}
	u.begun, u.client = stream, w.Client
	if w.TTL > 0 { // the cluster may know the client by a shorter one
		u.hello.TTL = min(u.hello.TTL, w.TTL)
	}
	o.ReplicaID, o.Groups, o.ElectionTimeout, o.up = w.Client.Replica, w.Groups, w.ElectionTimeout, u
	var faults []error
	if o.checkProcess(func(format string, args ...any) { faults = append(faults, fmt.Errorf(format, args...)) }); len(faults) > 0 {
		stream.Close()
		return nil, fmt.Errorf("%w: %w", ErrOptions, errors.Join(faults...))
	}
	n, err := openNode(o, func(Options, []raft.StateMachine, raft.Events) (raft.Host, raft.Identity, error) {
		u.n.countFromLocked(w.First) // nobody else has the node yet
		return u.host(), raft.Identity{Epoch: w.Client.Epoch}, nil
	})
	if err == nil && u.resumable() {
		if err = n.takeOver(ctx, w.Relied); err != nil {
			return nil, errors.Join(err, n.Close())
		}
	}
	return n, err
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

// relinked reports whether the link changed after a moment. A client renews with each link, since the next one may end soon
// too: while all replicas are restarted in turn, or there is no leader.
func (u *uplink) relinked(since time.Duration) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.since > since
}

// send sends a frame, if there is a link. What is lost is sent again by whoever misses its effect.
func (u *uplink) send(frame []byte) {
	if stream := u.current(); stream != nil {
		u.sendOver(stream, frame)
	}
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

// host shows the link to the rest of the node in place of a replica.
func (u *uplink) host() raft.Host {
	return &link.Host{
		Send: func(group int, entry []byte) { u.send(groupFrame(frameEntry, group, entry)) },
		Leads: func(group int) (replica, term uint64) {
			u.n.mu.Lock()
			defer u.n.mu.Unlock()
			g := u.n.groups[group]
			return g.leader, g.term
		},
		Linked:     u.linked,
		Ended:      u.release,
		NotReplica: ErrNotReplica,
	}
}

// hear acts on a frame of the replica.
func (u *uplink) hear(frame []byte) error {
	if len(frame) == 0 {
		return errLink
	}
	switch frame[0] {
	case frameState:
		g, excerpt, err := u.n.splitGroup(frame)
		if err != nil {
			return err
		}
		if err = g.adopt(excerpt); u.n.opts.chained {
			g.pushAgain()
		}
		return err
	case frameNotices:
		return u.hearNotices(frame)
	case frameLeader:
		var l leaderNotice
		if err := readJSON(frame, &l); err != nil || l.Group < 0 || l.Group >= len(u.n.groups) {
			return errors.Join(err, errLink)
		}
		u.n.miss(l.Missing)
		u.n.groups[l.Group].onLeader(l.Replica, l.Term)
	case frameCluster:
		var c clusterRef
		if err := readJSON(frame, &c); err != nil || u.home == nil {
			return err
		}
		u.settle(c)
	case frameVerdict:
		var v verdict
		if err := readJSON(frame, &v); err != nil || v.Group < 0 || v.Group >= len(u.n.groups) {
			return errors.Join(err, errLink)
		}
		u.n.groups[v.Group].judge(&v)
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
		if notices[0].Group >= uint64(len(u.n.groups)) {
			return errLink
		}
		g := u.n.groups[notices[0].Group]
		next := g.applyNotices(notices[:i])
		g.sendEntry(&next)
		notices = notices[i:]
	}
	return nil
}

// hearTold is hearNotices for what an owner in this process tells.
func (u *uplink) hearTold(notices []wire.Notice) {
	next := u.n.groups[0].applyNotices(notices)
	u.n.groups[0].sendEntry(&next)
}

// Rooms for what is said to a slot, and heard of it. Nobody keeps that.
var (
	frameRoom  = sync.Pool{New: func() any { return new([]byte) }}
	noticeRoom = sync.Pool{New: func() any { return new([]wire.Notice) }}
)

// lastAsked is the number of the last request or question of a client.
func (n *Node) lastAsked() uint64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.up.mu.Lock()
	defer n.up.mu.Unlock()
	return n.lastHold + n.up.asked
}
