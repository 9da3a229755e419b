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
	ModeExclusive = queue.Exclusive // one holder: the default
	ModeShared    = queue.Shared    // several holders that share it: see Shared
	ModeCounted   = queue.Counted   // as many holders as there are permits: see Limit
)

// An AcquireOption sets one option of an acquire. A nil one is ignored.
type AcquireOption = session.AcquireOption

// MaxQueue makes Acquire return ErrQueueFull at once if that many waiters are in the queue
// already. With 0 or less, Acquire does not wait behind another waiter. Default: about a
// million.
func MaxQueue(waiters int) AcquireOption {
	return func(o *session.AcquireOptions) { o.MaxQueue = uint32(min(max(waiters, 0), math.MaxUint32)) }
}

// Shared takes the lock in shared mode: together with other shared holders, but not with an
// exclusive one. It waits in arrival order, so a reader does not overtake a waiting writer.
// Holders that overlap have the same token.
func Shared() AcquireOption {
	return func(o *session.AcquireOptions) { o.SetMode(ModeShared) }
}

// Limit takes the lock as a counted one with this many permits in all: 1 to MaxPermits. The
// call takes one permit, or as many as Permits says. The first caller of a free name sets
// the limit. While the lock is held or waited for, a call with another limit is refused
// with ErrMode. Admin.Resize changes the limit.
func Limit(permits int) AcquireOption {
	return func(o *session.AcquireOptions) {
		if o.Mode != ModeCounted {
			o.Permits = 1
		}
		o.SetMode(ModeCounted)
		o.Limit = permits
	}
}

// Permits takes that many permits of a counted lock: 1, which is the default, to its Limit,
// which the call must give as well.
// Each permit is a slot, numbered from 0, and a grant takes the lowest free ones: see
// Hold.Slots.
func Permits(permits int) AcquireOption {
	return func(o *session.AcquireOptions) {
		o.SetMode(ModeCounted)
		o.Permits = permits
	}
}

// MaxHold bounds how long the lock is held: the cluster frees it after d although its
// session lives. The holder stops earlier. It loses the hold, with ErrMaxHold, after seven
// eighths of d by its own clock, counted from when the grant reached it and not from the
// call. Release then still gives the lock to the next waiter before d is over.
func MaxHold(d time.Duration) AcquireOption { return func(o *session.AcquireOptions) { o.MaxHold = d } }

// MinHold keeps the lock from being granted to anyone else until d after the grant, even if
// it is released earlier. Use it for jobs that are shorter than the difference between the
// callers' clocks. Release and Session.Close return at once all the same. If the session is
// lost, the lock is free without delay.
func MinHold(d time.Duration) AcquireOption { return func(o *session.AcquireOptions) { o.MinHold = d } }

// LockDelay keeps the lock from being granted for d after this hold was lost: its session
// expired or was forced to end, its process restarted, or it exceeded MaxHold. Use it for
// stores that cannot check tokens. Release and Close cause no delay, except Close of a
// RemoteClient session. The idea is Chubby's (Burrows, OSDI 2006).
func LockDelay(d time.Duration) AcquireOption { return func(o *session.AcquireOptions) { o.Delay = d } }

// Linger lets this process keep the lock for up to d after a release, idle. If the same session
// asks for it again with the same options, it is granted at once from memory, with a larger token.
// When any other caller asks for it, this process gives it up: at once if it lies idle, or
// with the present holder's release. Use it for names that mostly come to the same process. It is
// for exclusive locks on one name, without MaxHold or MinHold; d is at least 50 ms. Node.Describe
// shows such a lock as held. See docs/LOCKS.md#linger.
func Linger(d time.Duration) AcquireOption { return func(o *session.AcquireOptions) { o.Linger = d } }

// Value publishes a text with the hold, and with the wait for it: Describe and Watch show
// it. At most MaxValueLen bytes of UTF-8. See Hold.SetValue.
func Value(value string) AcquireOption { return func(o *session.AcquireOptions) { o.Value = value } }

// A SessionOption sets one option of a new session. A nil one is ignored.
type SessionOption = session.SessionOption

// TTL sets the time within which the session's locks are free after a crash. Default:
// Options.SessionTTL, whose limits apply here too. Fractions of a millisecond are cut off.
func TTL(ttl time.Duration) SessionOption {
	return func(o *session.SessionOptions) { o.TTL = ttl }
}

// Owner sets the name that others see: at most MaxOwnerLen bytes of UTF-8. Default:
// Options.Owner.
func Owner(name string) SessionOption {
	return func(o *session.SessionOptions) { o.Owner = name }
}

// MaxWaits sets how many places in wait queues the session may have at once: beyond that,
// Acquire returns ErrQueueFull at once. A wait for several names takes a place for each
// name. With several groups (Options.Groups) the maximum applies to each group. Default,
// and for a negative number: no maximum.
func MaxWaits(places int) SessionOption {
	return func(o *session.SessionOptions) { o.MaxWaits = places }
}

// RemoteClient is for a session that holds locks for a client outside this process, which
// learns of a loss later than this process does. Its holds count as lost and not as
// released whenever the session ends, so their LockDelay applies after Session.Close and
// Node.Shutdown too. It does not apply after Hold.Release. See
// docs/design/clients.md.
func RemoteClient() SessionOption { return func(o *session.SessionOptions) { o.Remote = true } }
