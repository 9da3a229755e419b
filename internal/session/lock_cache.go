package session

import (
	"context"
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
	// MaxCachedLocks is the most locks that a process caches. Beyond that, the locks that have been idle longest are
	// evicted.
	MaxCachedLocks = 1 << 14
	// maxEvictionScan is the most locks in use that an eviction skips in search of an idle one.
	maxEvictionScan = 64
	// cacheBuckets is the number of hash buckets in a lockCache.
	cacheBuckets = 1 << 13
	// minLinger is the smallest valid Linger option.
	minLinger = 50 * time.Millisecond
	// MinTokenInterval and tokenBurst limit the rate at which one cached lock consumes fencing tokens, since tokens
	// must not run ahead of the wall clock, counted in microseconds since 1970: see docs/design/linger.md.
	MinTokenInterval = 2 * time.Microsecond
	tokenBurst       = 16
)

// A cachedLock is a lock acquired with the Linger option. The cluster grants it to this process once, with a block of
// fencing tokens, and the process grants it to its callers repeatedly without the log. A write-back ends the caching
// and reports the last token used to the cluster.
//
// The field last points to the most recently granted request, and is the only record of the holder. The lock is idle
// while that request is in state requestCachedIdle, and the next request replaces it with a compare-and-swap. So
// neither a grant nor a release takes a mutex. While the lock is held, the request is in state requestCached, or in
// requestCachedObserved if the holder has asked for a Done channel or a context. Only the release of an observed
// request takes the mutex.
type cachedLock struct {
	name       string
	hash       uint32
	options    AcquireOptions
	session    *groupSession // the owning Session's state in the lock's Raft group
	seq        uint64        // sequence number of the request that the cluster granted
	quotaRule  uint16        // index of the matching quota rule
	firstToken fencing.Token // the token that the cluster granted
	grantedAt  time.Duration // time of the cluster's grant, by the monotonic Manager.LeaseClock

	last atomic.Pointer[lockRequest] // nil once the lock has left the cache
	next atomic.Pointer[cachedLock]  // next lock in the hash bucket

	// Manager.Mu guards the fields below.
	lastAtSweep *lockRequest  // the value of last at the previous sweepCache, if the lock was idle then
	idleSince   time.Duration // earliest time at which the lock can have become idle, by Manager.LeaseClock
}

// dropFromCacheLocked removes the lock from the cache and returns the request that stands for the cluster's grant from
// now on. That is the current holder's request or, if the lock was idle, a placeholder in state requestReleasing.
func (cl *cachedLock) dropFromCacheLocked() *lockRequest {
	m := cl.session.manager
	req := cl.last.Swap(nil)
	m.cache.removeLocked(cl)
	m.cache.pastHits += uint64(req.token - cl.firstToken)
	if !req.markUncached() {
		req = &lockRequest{session: cl.session, name: cl.name, seq: cl.seq, batch: req.batch, quotaRule: cl.quotaRule, token: req.token, released: true}
		req.setState(requestReleasing)
		req.releaseQuota() // before the cluster confirms the release: an acquire of the same name may be about to need the quota
		req.quotaRule = 0
	} else if cl.options.Delay > 0 {
		// Delay keeps a lost lock unavailable for a while. Only an Evict command applies the delay; Close does not.
		// When a session expires, this process chooses Evict only if it finds such an option on one of the session's
		// requests. So copy the options to the request.
		req.ensureDetailsLocked().AcquireOptions = cl.options
	}
	cl.session.requests.replace(req)
	return req
}

// writeBackLocked removes the lock from the cache, and reports its last token and whether it is idle to the cluster.
func (cl *cachedLock) writeBackLocked() *lockRequest {
	req := cl.dropFromCacheLocked()
	req.session.group.proposer.enqueueUrgent(req.fillCommand(wire.Command{Op: wire.WriteBack, Extras: &wire.Extras{Token: req.token, Idle: req.state() == requestReleasing}}))
	return req
}

// A lockCache is a hash table of a process's cached locks. Lookups take no mutex; Manager.Mu guards every change.
type lockCache struct {
	buckets atomic.Pointer[[cacheBuckets]atomic.Pointer[cachedLock]] // allocated on first use

	n               int           // number of cached locks
	lru             []*cachedLock // longest idle first, as of the last sweep; may include removed locks
	lastSweep       time.Duration
	sweepInterval   time.Duration // time between two calls of sweepCache
	timer           *clock.Timer
	pastHits        uint64 // cache hits (local grants) of the locks that are no longer cached
	hitsBeforeStats uint64 // cache hits before statistics were enabled
}

func (lc *lockCache) bucket(hash uint32) *atomic.Pointer[cachedLock] {
	b := lc.buckets.Load()
	if b == nil {
		return nil
	}
	return &b[hash%cacheBuckets]
}

// find returns the cached lock with the given name, or nil.
func (lc *lockCache) find(name string) *cachedLock {
	if lc.buckets.Load() == nil {
		return nil
	}
	for cl := lc.bucket(lockfsm.Hash(name)).Load(); cl != nil; cl = cl.next.Load() {
		if cl.name == name {
			return cl
		}
	}
	return nil
}

// evictLocked writes back the lock that has been idle longest or, if it finds none, the lock just added. It may run for
// every grant, so it takes the locks that it has scanned off the front of lru, and the next call continues after them.
func (lc *lockCache) evictLocked(added *cachedLock) {
	for inUse := 0; inUse < maxEvictionScan; {
		cl := lc.lru[0]
		lc.lru[0], lc.lru = nil, lc.lru[1:]
		switch last := cl.last.Load(); {
		case last == nil:
		case last.state() == requestCachedIdle:
			cl.writeBackLocked()
			return
		default:
			lc.lru = append(lc.lru, cl)
			inUse++
		}
	}
	added.writeBackLocked()
}

// writeBackIdleLocked writes back the idle cached locks that args names. It is called before that acquire is sent to
// the log.
func (lc *lockCache) writeBackIdleLocked(args *AcquireArgs) {
	if lc.n == 0 {
		return
	}
	writeBackIfIdle := func(name string) {
		if cl := lc.find(name); cl != nil {
			if last := cl.last.Load(); last != nil && last.state() == requestCachedIdle {
				cl.writeBackLocked()
			}
		}
	}
	if len(args.Names) == 0 {
		writeBackIfIdle(args.Name)
	}
	for _, name := range args.Names {
		writeBackIfIdle(name)
	}
}

func (lc *lockCache) removeLocked(cl *cachedLock) {
	lc.n--
	at := lc.bucket(cl.hash)
	for at.Load() != cl {
		at = &at.Load().next
	}
	at.Store(cl.next.Load()) // cl.next stays intact for concurrent lookups
}

func (lc *lockCache) scheduleSweep(m *Manager, d time.Duration) {
	if lc.timer == nil {
		lc.lastSweep = m.LeaseClock()
		lc.timer = m.Clock.AfterFunc(d, m.sweepCache)
		return
	}
	lc.timer.Reset(d)
}

// hitsLocked returns the total number of grants from the cache.
func (lc *lockCache) hitsLocked() uint64 {
	sum := lc.pastHits
	for _, cl := range lc.lru {
		if last := cl.last.Load(); last != nil {
			sum += uint64(last.token - cl.firstToken)
		}
	}
	return sum
}

// tryAcquireCached grants a lock from the cache if it is idle and was acquired by this session with the same options.
// Otherwise it returns nil. If the lock consumes tokens too fast, it also returns the delay before the next attempt.
func (s *Session) tryAcquireCached(args *AcquireArgs) (h *Hold, delay time.Duration) {
	cl := s.manager.cache.find(args.Name)
	if cl == nil || cl.session.Session != s || cl.options != args.Options {
		return nil, 0
	}
	last := cl.last.Load()
	if last == nil || last.state() != requestCachedIdle || last.token-cl.firstToken >= wire.TokensPerCachedLock-1 {
		return nil, 0
	}
	h = &Hold{lockRequest{session: cl.session, name: cl.name, seq: cl.seq, batch: last.batch, quotaRule: cl.quotaRule, token: last.token + 1}}
	h.rawState.Store(uint32(requestCached))
	if !cl.last.CompareAndSwap(last, &h.lockRequest) {
		return nil, 0
	}
	// Read the clock once, after the grant: if the lease is valid now, it was valid at the grant.
	now := s.manager.LeaseClock()
	delay = time.Duration(h.token-cl.firstToken)*MinTokenInterval - (now - cl.grantedAt) - tokenBurst*MinTokenInterval
	if now < time.Duration(s.leaseExpiry.Load()) && delay <= 0 {
		return h, 0
	}
	if !h.releaseToCache() {
		_ = h.ReleaseNoWait()
	}
	return nil, max(delay, 0)
}

// acquireCached calls tryAcquireCached for s, or for the default session if s is nil, and waits out the token rate
// limit.
func (m *Manager) acquireCached(ctx context.Context, s *Session, args *AcquireArgs) *Hold {
	if s == nil {
		if s = m.defaultSession.Load(); s == nil {
			return nil
		}
	}
	for {
		h, delay := s.tryAcquireCached(args)
		if h != nil || delay == 0 || proc.IsClosed(ctx.Done()) {
			return h
		}
		if !m.Sleep(delay+500*MinTokenInterval, ctx.Done()) { // sleep for many tokens, since a timer costs more than a grant
			return nil
		}
	}
}

// releaseToCache returns a cached lock to the cache for the next caller in this process. It reports whether that
// completes the release.
func (lr *lockRequest) releaseToCache() bool {
	switch requestState(lr.rawState.Load()) {
	case requestCached:
		return lr.session.leaseValid() && lr.rawState.CompareAndSwap(uint32(requestCached), uint32(requestCachedIdle))
	case requestCachedIdle:
		return true
	}
	return false
}

// cacheLocked adds the lock to the cache after the cluster has granted it with Linger.
func (lr *lockRequest) cacheLocked() {
	m := lr.session.manager
	lc := &m.cache
	if lc.buckets.Load() == nil {
		lc.buckets.Store(new([cacheBuckets]atomic.Pointer[cachedLock]))
	}
	now := m.LeaseClock()
	cl := &cachedLock{name: lr.name, hash: lockfsm.Hash(lr.name), options: lr.details.Load().AcquireOptions, session: lr.session,
		seq: lr.seq, quotaRule: lr.quotaRule, firstToken: lr.token, grantedAt: now, idleSince: now}
	cl.last.Store(lr)
	lr.setState(requestCached)
	b := lc.bucket(cl.hash)
	cl.next.Store(b.Load())
	b.Store(cl)
	if len(lc.lru) > 2*lc.n+64 { // mostly removed entries: they retain memory, and the next sweep may be hours away
		lc.lru = slices.DeleteFunc(lc.lru, func(cl *cachedLock) bool { return cl.last.Load() == nil })
	}
	lc.lru = append(lc.lru, cl)
	lc.n++
	if lc.n > MaxCachedLocks {
		lc.evictLocked(cl)
	}
	if every := cl.options.Linger / 8; lc.timer == nil || every < lc.sweepInterval {
		lc.sweepInterval = every
		lc.scheduleSweep(m, every)
	}
}

// cacheEntryLocked returns the cache entry that was created for this request's grant, or nil.
func (lr *lockRequest) cacheEntryLocked() *cachedLock {
	if d := lr.details.Load(); d == nil || d.Linger == 0 {
		return nil
	}
	b := lr.session.manager.cache.bucket(lockfsm.Hash(lr.name))
	if b == nil {
		return nil
	}
	// Match by sequence number, not by name. A Raft snapshot may show both that this request has ended and that another
	// session of this process now has the lock, and the new grant may be handled first.
	cl := b.Load()
	for cl != nil && cl.seq != lr.seq {
		cl = cl.next.Load()
	}
	return cl
}

// dropFromCacheLocked removes the lock from the cache, without a write-back. It is called when the cluster has ended
// the hold, or is about to. It returns the request that stands for the grant from now on, which is lr if the lock was
// not cached.
func (lr *lockRequest) dropFromCacheLocked() *lockRequest {
	if cl := lr.cacheEntryLocked(); cl != nil {
		return cl.dropFromCacheLocked()
	}
	return lr
}

// stopCachingLocked is like dropFromCacheLocked for a hold that continues in the cluster, so it also sends a
// write-back.
func (lr *lockRequest) stopCachingLocked() *lockRequest {
	if cl := lr.cacheEntryLocked(); cl != nil {
		return cl.writeBackLocked()
	}
	return lr
}

// markUncached turns a grant from the cache into an ordinary hold, which must be released through the log. It returns
// false if the lock was already returned to the cache.
func (lr *lockRequest) markUncached() bool {
	for {
		switch state := requestState(lr.rawState.Load()); state {
		case requestCachedIdle:
			return false
		case requestCached, requestCachedObserved:
			if lr.rawState.CompareAndSwap(uint32(state), uint32(requestGranted)) {
				return true
			}
		default:
			return true
		}
	}
}

// prepareUpdateLocked must be called before a command modifies the hold in the log. It writes the lock back if it is
// cached. If the hold has ended, it returns the reason, and the command must not be sent: the next holder may have the
// same sequence number.
func (h *Hold) prepareUpdateLocked() error {
	if s := requestState(h.rawState.Load()); s == requestCached || s == requestCachedObserved {
		if cl := h.session.manager.cache.find(h.name); cl != nil && cl.last.Load() == &h.lockRequest {
			cl.writeBackLocked()
		}
	}
	return h.recordedEndErr()
}

// sweepCache writes back the locks that have been idle for their Linger time. Idle times are estimated from the
// previous sweeps, so that a release need not record the time. The estimate errs toward an early write-back.
func (m *Manager) sweepCache() {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	lc, now := &m.cache, m.LeaseClock()
	var used []*cachedLock
	lc.lru = slices.DeleteFunc(lc.lru, func(cl *cachedLock) bool {
		last := cl.last.Load()
		switch {
		case last == nil:
			return true
		case last != cl.lastAtSweep || last.state() != requestCachedIdle:
			if cl.lastAtSweep = last; last.state() != requestCachedIdle {
				cl.lastAtSweep = nil
			}
			cl.idleSince = max(cl.grantedAt, lc.lastSweep)
			used = append(used, cl)
			return true
		case now+lc.sweepInterval-cl.idleSince >= cl.options.Linger:
			cl.writeBackLocked()
			return true
		}
		return false
	})
	lc.lru = append(lc.lru, used...)
	lc.lastSweep = now
	if lc.n == 0 || m.ErrLocked() != nil {
		lc.timer = nil
		return
	}
	lc.timer.Reset(lc.sweepInterval)
}
