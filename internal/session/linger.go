package session

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

const (
	// MaxKept is how many locks that linger a process keeps at most: beyond that, those go first
	// that have been idle for longest.
	MaxKept = 1 << 14
	// maxInUse is how many locks in use a grant passes in its search for an idle one.
	maxInUse = 64
	// keptBuckets is how many lists they are in, by the hash of their names.
	keptBuckets = 1 << 13
	// LingerLevel is the lowest feature level that knows locks that linger.
	LingerLevel = 5
	// minLinger is the shortest time for which a lock can linger.
	minLinger = 50 * time.Millisecond
	// TokenTime and tokenBurst bound how fast one name uses up tokens, so that its grants
	// do not outrun the microseconds since 1970: see docs/design/linger.md.
	TokenTime  = 2 * time.Microsecond
	tokenBurst = 16
)

// A keptLock is a lock that the log has granted to this process to be used again and again. One
// pointer says all there is to know of who has it: it is that of the last claim to have been
// granted it. The lock lies idle once that claim is in the state claimReturned, and the next one
// takes its place by a compare-and-swap. So neither a grant nor a release takes a lock.
type keptLock struct {
	name    string
	hash    uint32
	options AcquireOptions
	session *groupSession
	seq     uint64        // of the hold in the log
	rule    uint16        // by which its quotas are found
	first   fencing.Token // the one that the log granted
	granted time.Duration // when, by the trust clock

	last atomic.Pointer[claim] // nil once it is kept no more
	next atomic.Pointer[keptLock]

	// The rest is guarded by Env.Mu.
	seen  *claim        // the last one when the keeper looked
	since time.Duration // by the trust clock: it has been idle for no longer
}

// endLocked ends all grants from memory. The claim of the present holder stands for the hold in
// the log from now on, or one that nobody has.
func (k *keptLock) endLocked() *claim {
	hr := k.session.holder
	c := k.last.Swap(nil)
	hr.kept.removeLocked(k)
	hr.kept.regot += uint64(c.token - k.first)
	if !c.firm() {
		c = &claim{session: k.session, name: k.name, seq: k.seq, batch: c.batch, rule: k.rule, token: c.token, given: true}
		c.to(claimReleasing)
		c.releaseQuota() // now, since the same name may be asked for again in the same breath
		c.rule = 0
	} else if k.options.Delay > 0 {
		c.moreLocked().AcquireOptions = k.options // the end of its session looks for it
	}
	k.session.claims.replace(c)
	return c
}

// settleLocked ends all grants from memory, and tells the cluster who has the lock now.
func (k *keptLock) settleLocked() *claim {
	c := k.endLocked()
	c.session.g.proposer.say(c.about(wire.Command{Op: wire.WriteBack, Extras: &wire.Extras{Token: c.token, Idle: c.state() == claimReleasing}}))
	return c
}

// keptLocks are those of a process. A look for one takes no lock; Env.Mu guards every change.
type keptLocks struct {
	buckets atomic.Pointer[[keptBuckets]atomic.Pointer[keptLock]] // nil until there is one

	n      int
	order  []*keptLock // the longest idle first, as the keeper last saw it; some may be kept no more
	looked time.Duration
	every  time.Duration // how often the keeper looks
	timer  *clock.Timer
	regot  uint64 // grants from memory, of those that are kept no more
	before uint64 // such grants before stats were counted
}

func (l *keptLocks) bucket(hash uint32) *atomic.Pointer[keptLock] {
	b := l.buckets.Load()
	if b == nil {
		return nil
	}
	return &b[hash%keptBuckets]
}

// find returns the lock of a name if this process keeps it, or nil.
func (l *keptLocks) find(name string) *keptLock {
	if l.buckets.Load() == nil {
		return nil
	}
	for k := l.bucket(lockfsm.Hash(name)).Load(); k != nil; k = k.next.Load() {
		if k.name == name {
			return k
		}
	}
	return nil
}

// makeRoomLocked gives back the lock that has been idle for longest. If it finds none, the new one is not kept. It runs
// for each grant, so it takes what it has passed off the front: the next call begins behind that.
func (l *keptLocks) makeRoomLocked(added *keptLock) {
	for inUse := 0; inUse < maxInUse; {
		k := l.order[0]
		l.order[0], l.order = nil, l.order[1:]
		switch last := k.last.Load(); {
		case last == nil:
		case last.state() == claimReturned:
			k.settleLocked()
			return
		default:
			l.order = append(l.order, k)
			inUse++
		}
	}
	added.settleLocked()
}

// vacateLocked gives back what is asked for through the log although this process keeps it idle.
func (l *keptLocks) vacateLocked(r *AcquireArgs) {
	if l.n == 0 {
		return
	}
	vacate := func(name string) {
		if k := l.find(name); k != nil {
			if last := k.last.Load(); last != nil && last.state() == claimReturned {
				k.settleLocked()
			}
		}
	}
	if len(r.Names) == 0 {
		vacate(r.Name)
	}
	for _, name := range r.Names {
		vacate(name)
	}
}

func (l *keptLocks) removeLocked(k *keptLock) {
	l.n--
	at := l.bucket(k.hash)
	for at.Load() != k {
		at = &at.Load().next
	}
	at.Store(k.next.Load()) // whoever stands at k still finds those behind it
}

func (l *keptLocks) againIn(hr *Manager, d time.Duration) {
	if l.timer == nil {
		l.looked = hr.LeaseClock()
		l.timer = hr.Clock.AfterFunc(d, hr.lookAfterKept)
		return
	}
	l.timer.Reset(d)
}

// regrantsLocked returns how many grants came from memory.
func (l *keptLocks) regrantsLocked() uint64 {
	sum := l.regot
	for _, k := range l.order {
		if last := k.last.Load(); last != nil {
			sum += uint64(last.token - k.first)
		}
	}
	return sum
}

// again grants a lock that this session keeps idle on the same terms, without the log, or
// returns nil. If the name uses up tokens too fast, it says for how long to wait before the next try.
func (s *Session) again(r *AcquireArgs) (h *Hold, early time.Duration) {
	k := s.holder.kept.find(r.Name)
	if k == nil || k.session.Session != s || k.options != r.Options {
		return nil, 0
	}
	last := k.last.Load()
	if last == nil || last.state() != claimReturned || last.token-k.first >= wire.LingerBlock-1 {
		return nil, 0
	}
	h = &Hold{claim{session: k.session, name: k.name, seq: k.seq, batch: last.batch, rule: k.rule, token: last.token + 1}}
	h.now.Store(uint32(claimLent))
	if !k.last.CompareAndSwap(last, &h.claim) {
		return nil, 0
	}
	// One look at the clock, after the grant: what is handed out was held by then.
	now := s.holder.LeaseClock()
	early = time.Duration(h.token-k.first)*TokenTime - (now - k.granted) - tokenBurst*TokenTime
	if now < time.Duration(s.trusted.Load()) && early <= 0 {
		return h, 0
	}
	if !h.handBack() {
		s.holder.Mu.Lock()
		defer s.holder.Mu.Unlock()
		_ = h.releaseLocked()
	}
	return nil, max(early, 0)
}

// fromMemory is again for a session or the node's own, and waits where it must.
func (hr *Manager) fromMemory(done <-chan struct{}, s *Session, r *AcquireArgs) *Hold {
	if s == nil {
		if s = hr.own.Load(); s == nil {
			return nil
		}
	}
	for {
		h, early := s.again(r)
		if h != nil || early == 0 || proc.IsClosed(done) {
			return h
		}
		if !hr.Sleep(early+500*TokenTime, done) { // for company, since a timer costs more than a grant
			return nil
		}
	}
}

// handBack leaves a lock that lingers to the next caller in this process, and reports whether that is all there
// was to do.
func (c *claim) handBack() bool {
	switch claimState(c.now.Load()) {
	case claimLent:
		return c.session.alive() && c.now.CompareAndSwap(uint32(claimLent), uint32(claimReturned))
	case claimReturned:
		return true
	}
	return false
}

// keepLocked notes that the log has granted a lock to linger.
func (c *claim) keepLocked() {
	hr := c.session.holder
	l := &hr.kept
	if l.buckets.Load() == nil {
		l.buckets.Store(new([keptBuckets]atomic.Pointer[keptLock]))
	}
	now := hr.LeaseClock()
	k := &keptLock{name: c.name, hash: lockfsm.Hash(c.name), options: c.more.Load().AcquireOptions, session: c.session,
		seq: c.seq, rule: c.rule, first: c.token, granted: now, since: now}
	k.last.Store(c)
	c.to(claimLent)
	b := l.bucket(k.hash)
	k.next.Store(b.Load())
	b.Store(k)
	if len(l.order) > 2*l.n+64 { // others have most of them: they hold on to memory, and the keeper may look in hours
		l.order = slices.DeleteFunc(l.order, func(k *keptLock) bool { return k.last.Load() == nil })
	}
	l.order = append(l.order, k)
	l.n++
	if l.n > MaxKept {
		l.makeRoomLocked(k)
	}
	if every := k.options.Linger / 8; l.timer == nil || every < l.every {
		l.every = every
		l.againIn(hr, every)
	}
}

// keptLocked returns what is kept of the hold in the log that c was the first to have, or nil.
func (c *claim) keptLocked() *keptLock {
	if m := c.more.Load(); m == nil || m.Linger == 0 {
		return nil
	}
	b := c.session.holder.kept.bucket(lockfsm.Hash(c.name))
	if b == nil {
		return nil
	}
	// Not the first of its name: after a snapshot the next hold may be there already, in another session.
	k := b.Load()
	for k != nil && k.seq != c.seq {
		k = k.next.Load()
	}
	return k
}

// presentLocked returns the claim that stands for a hold in the log, which has ended or is about
// to: of a lock that is kept, that of its present holder.
func (c *claim) presentLocked() *claim {
	if k := c.keptLocked(); k != nil {
		return k.endLocked()
	}
	return c
}

// settleLocked is presentLocked for a hold that goes on, of which the cluster is to know who has it.
func (c *claim) settleLocked() *claim {
	if k := c.keptLocked(); k != nil {
		return k.settleLocked()
	}
	return c
}

// firm makes a lent lock a hold as any other, which only its release through the log ends. It
// reports false if it was handed back.
func (c *claim) firm() bool {
	for {
		switch now := claimState(c.now.Load()); now {
		case claimReturned:
			return false
		case claimLent, claimWatched:
			if c.now.CompareAndSwap(uint32(now), uint32(claimGranted)) {
				return true
			}
		default:
			return true
		}
	}
}

// firmLocked has the log know a hold that is about to be changed there, or returns why it is over. Its
// number may be that of the next hold by now, so no change of one that is over may be sent.
func (h *Hold) firmLocked() error {
	if s := claimState(h.now.Load()); s == claimLent || s == claimWatched {
		if k := h.session.holder.kept.find(h.name); k != nil && k.last.Load() == &h.claim {
			k.settleLocked()
		}
	}
	return h.over()
}

// lookAfterKept gives back what has been idle for long enough. It knows of the time only what it saw at its
// last looks, so that a release need not note it, and gives back too early rather than too late.
func (hr *Manager) lookAfterKept() {
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	l, now := &hr.kept, hr.LeaseClock()
	var used []*keptLock
	l.order = slices.DeleteFunc(l.order, func(k *keptLock) bool {
		last := k.last.Load()
		switch {
		case last == nil:
			return true
		case last != k.seen || last.state() != claimReturned:
			if k.seen = last; last.state() != claimReturned {
				k.seen = nil
			}
			k.since = max(k.granted, l.looked)
			used = append(used, k)
			return true
		case now+l.every-k.since >= k.options.Linger:
			k.settleLocked()
			return true
		}
		return false
	})
	l.order = append(l.order, used...)
	l.looked = now
	if l.n == 0 || hr.ErrLocked() != nil {
		l.timer = nil
		return
	}
	l.timer.Reset(l.every)
}
