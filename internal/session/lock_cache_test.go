package session

import (
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
)

// Beyond MaxCachedLocks each grant searches for an idle lock. No search begins with what the one before has passed.
func TestEvictionPassesEachLockOnce(t *testing.T) {
	other, _ := newTestRequest()
	session := other.session
	l := &session.manager.cache
	keep := func(seq uint64, state requestState) *cachedLock {
		c := &lockRequest{session: session, seq: seq}
		c.setState(state)
		session.requests.add(c)
		k := &cachedLock{session: session, seq: seq}
		k.last.Store(c)
		k.next.Store(l.bucket(0).Load())
		l.bucket(0).Store(k)
		l.lru = append(l.lru, k)
		return k
	}
	l.buckets.Store(new([cacheBuckets]atomic.Pointer[cachedLock]))
	for range 1000 {
		l.lru = append(l.lru, new(cachedLock)) // given back before
	}
	for seq := range uint64(maxEvictionScan + 1) {
		keep(seq+1, requestCached)
	}
	idle, first := keep(100, requestCachedIdle), keep(101, requestCached)
	l.evictLocked(first)
	require.Nil(t, first.last.Load(), "the search is bounded")
	require.Equal(t, maxEvictionScan+3, len(l.lru))

	second := keep(102, requestCached)
	l.evictLocked(second)
	require.Nil(t, idle.last.Load())
	require.NotNil(t, second.last.Load())
}
