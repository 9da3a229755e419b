package session

import (
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
)

// Beyond MaxKept each grant searches for an idle lock. No search begins with what the one before has passed.
func TestMakeRoomPassesEachLockOnce(t *testing.T) {
	other, _ := newTestClaim()
	session := other.session
	l := &session.holder.kept
	keep := func(seq uint64, state claimState) *keptLock {
		c := &claim{session: session, seq: seq}
		c.to(state)
		session.claims.add(c)
		k := &keptLock{session: session, seq: seq}
		k.last.Store(c)
		k.next.Store(l.bucket(0).Load())
		l.bucket(0).Store(k)
		l.order = append(l.order, k)
		return k
	}
	l.buckets.Store(new([keptBuckets]atomic.Pointer[keptLock]))
	for range 1000 {
		l.order = append(l.order, new(keptLock)) // given back before
	}
	for seq := range uint64(maxInUse + 1) {
		keep(seq+1, claimLent)
	}
	idle, first := keep(100, claimReturned), keep(101, claimLent)
	l.makeRoomLocked(first)
	require.Nil(t, first.last.Load(), "the search is bounded")
	require.Equal(t, maxInUse+3, len(l.order))

	second := keep(102, claimLent)
	l.makeRoomLocked(second)
	require.Nil(t, idle.last.Load())
	require.NotNil(t, second.last.Load())
}
