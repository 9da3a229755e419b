package quorumlock

import (
	"math"
	"time"

	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/queue"
)

// A Mode is the way in which a lock is held.
type Mode = queue.Mode

// The modes of a lock.
const (
	ModeExclusive = queue.Exclusive // one holder (the default)
	ModeShared    = queue.Shared    // any number of shared holders: see Shared
	ModeCounted   = queue.Counted   // as many holders as there are permits: see Limit
)

// An AcquireOption configures a call to [Node.Acquire] or a related method. A nil option is ignored.
type AcquireOption = session.AcquireOption

// MaxQueue makes Acquire return [ErrQueueFull] at once if the lock's queue already has that many waiters. With 0 or
// less, Acquire does not wait behind another waiter. Default: about a million.
func MaxQueue(waiters int) AcquireOption {
	return func(o *session.AcquireOptions) { o.MaxQueue = uint32(min(max(waiters, 0), math.MaxUint32)) }
}

// Shared takes the lock in shared mode, which admits other shared holders but no exclusive holder. Waiters are served
// in arrival order, so a reader does not overtake a waiting writer. Holders that overlap have the same fencing token.
func Shared() AcquireOption {
	return func(o *session.AcquireOptions) { o.SetMode(ModeShared) }
}

// Limit makes the lock a counted lock (a semaphore), and sets its capacity: the total number of permits, from 1 to
// [MaxPermits]. The call takes one permit unless [Permits] asks for more. The first call that acquires a free name sets
// the limit. While the lock has holders or waiters, a call with a different limit is rejected with ErrMode.
// [Admin.Resize] changes the limit.
func Limit(capacity int) AcquireOption {
	return func(o *session.AcquireOptions) {
		if o.Mode != ModeCounted {
			o.Permits = 1
		}
		o.SetMode(ModeCounted)
		o.Limit = capacity
	}
}

// Permits sets how many permits of a counted lock the call takes, from 1 (the default) to the [Limit], which the call
// must also pass. Permits are numbered from 0, and a grant takes the lowest free numbers. [Hold.Slots] returns those
// numbers.
func Permits(permits int) AcquireOption {
	return func(o *session.AcquireOptions) {
		o.SetMode(ModeCounted)
		o.Permits = permits
	}
}

// MaxHold bounds how long the lock is held: the cluster frees it after d even if its session is alive. The holder loses
// the hold earlier, with [ErrMaxHold], after seven eighths of d on its own clock, which leaves a margin for clock
// drift. That time counts from when the holder received the grant, not from the call. The cluster counts the lock as
// held for all of d, so a Release after the loss is still useful: it frees the lock early.
func MaxHold(d time.Duration) AcquireOption { return func(o *session.AcquireOptions) { o.MaxHold = d } }

// MinHold prevents the lock from being granted to anyone else until d after the grant, even if it is released earlier.
// Use it for a short job that every host starts at the same time: without it, a host whose clock is behind could find
// the lock free and run the job again. Release and Session.Close do not wait for d. If the session is lost, the lock is
// freed without delay.
func MinHold(d time.Duration) AcquireOption { return func(o *session.AcquireOptions) { o.MinHold = d } }

// LockDelay prevents the lock from being granted for d after this hold is lost: because its session expired or was
// forced to close, its process restarted, it exceeded MaxHold, or an operator forced its release. Use it for stores that
// cannot check fencing tokens. Hold.Release causes no delay. Nor does Session.Close, unless the session is resumed or has
// the option [RemoteClient]. The idea comes from Chubby (Burrows, OSDI 2006).
func LockDelay(d time.Duration) AcquireOption { return func(o *session.AcquireOptions) { o.Delay = d } }

// Linger lets this process cache the lock for up to d after a release. If the same session acquires the lock again with
// the same options, it is granted at once from memory, with a larger token. When any other caller requests the lock,
// this process gives it up: at once if it is idle, or else when the current holder releases it. [Node.Describe] shows a
// lingering lock as held.
//
// Use Linger for names that are mostly acquired by the same process. It requires an exclusive lock on one name, without
// MaxHold or MinHold, and d must be at least 50 ms. See [the manual].
//
// [the manual]: https://github.com/quorumlock/quorumlock/blob/main/docs/LOCKS.md#linger
func Linger(d time.Duration) AcquireOption { return func(o *session.AcquireOptions) { o.Linger = d } }

// Value attaches a string to the hold and to the wait for it, which [Node.Describe] and [Node.Watch] show. The value is
// at most MaxValueLen bytes of UTF-8. See also [Hold.SetValue].
func Value(value string) AcquireOption { return func(o *session.AcquireOptions) { o.Value = value } }

// A SessionOption configures a call to [Node.OpenSession]. A nil option is ignored.
type SessionOption = session.SessionOption

// TTL bounds how long the session's locks stay held after its process crashes. It is truncated to milliseconds, and has
// the same limits as Options.SessionTTL. Default: Options.SessionTTL.
func TTL(ttl time.Duration) SessionOption {
	return func(o *session.SessionOptions) { o.TTL = ttl }
}

// Owner sets the session's display name, which other processes see. The name is at most MaxOwnerLen bytes of UTF-8.
// Default: Options.Owner.
func Owner(name string) SessionOption {
	return func(o *session.SessionOptions) { o.Owner = name }
}

// MaxWaits limits how many wait-queue entries the session may have at once. Beyond the limit, Acquire returns
// [ErrQueueFull] at once. A wait for several names counts once for each name. If names are sharded over several Raft
// groups (Options.Groups), the limit applies to each group. A negative number means no limit, which is the default.
func MaxWaits(waits int) SessionOption {
	return func(o *session.SessionOptions) { o.MaxWaits = waits }
}

// RemoteClient is an option for a session that holds locks on behalf of a client outside this process. That client
// learns of a lost lock later than this process does. However the session ends, its holds with a [LockDelay] count as
// lost rather than released, so the delay also applies after Session.Close and Node.Shutdown. It does not apply after
// Hold.Release. See [the design of clients].
//
// In a cluster with Options.Discover, the LockDelay of such a session is at most 10 s or five election timeouts,
// whichever is longer, because a newly founded cluster may wait no longer. A longer one fails with ErrInvalid.
//
// [the design of clients]: https://github.com/quorumlock/quorumlock/blob/main/docs/design/clients.md
func RemoteClient() SessionOption { return func(o *session.SessionOptions) { o.Remote = true } }
