package quorumlock

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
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
type AcquireOption func(*acquireOptions)

// acquireOptions are what an acquire asks for beside its names.
type acquireOptions struct {
	maxQueue uint32
	mode     Mode
	permits  int
	limit    int // of permits
	maxHold  time.Duration
	minHold  time.Duration
	delay    time.Duration
	value    string
	linger   time.Duration
}

func optionsOf(opts []AcquireOption) acquireOptions {
	o := acquireOptions{maxQueue: math.MaxUint32, mode: ModeExclusive}
	if len(opts) > 0 {
		return o.with(opts) // apart, since it takes memory for them
	}
	return o
}

// changing are options that are being set. No AcquireOption keeps them.
var changing = sync.Pool{New: func() any { return new(acquireOptions) }}

func (o acquireOptions) with(opts []AcquireOption) acquireOptions {
	changed := changing.Get().(*acquireOptions)
	defer changing.Put(changed)
	*changed = o
	for _, opt := range opts {
		if opt != nil {
			opt(changed)
		}
	}
	return *changed
}

// plain reports whether nothing is asked for that a plain acquire cannot say.
func (o *acquireOptions) plain() bool {
	return o.mode == ModeExclusive && o.permits == 0 && o.limit == 0 && o.maxHold == 0 && o.minHold == 0 && o.delay == 0 && o.value == "" && o.linger == 0
}

// be sets the mode. Two different ones make none, which check refuses.
func (o *acquireOptions) be(m Mode) {
	if o.mode != ModeExclusive && o.mode != m {
		m = 0
	}
	o.mode = m
}

// MaxQueue makes Acquire return ErrQueueFull at once if that many waiters are in the queue
// already. With 0 or less, Acquire does not wait behind another waiter. Default: about a
// million.
func MaxQueue(waiters int) AcquireOption {
	return func(o *acquireOptions) { o.maxQueue = uint32(min(max(waiters, 0), math.MaxUint32)) }
}

// Shared takes the lock in shared mode: together with other shared holders, but not with an
// exclusive one. It waits in arrival order, so a reader does not overtake a waiting writer.
// Holders that overlap have the same token.
func Shared() AcquireOption {
	return func(o *acquireOptions) { o.be(ModeShared) }
}

// Limit takes the lock as a counted one with this many permits in all: 1 to MaxPermits. The
// call takes one permit, or as many as Permits says. The first caller of a free name sets
// the limit. While the lock is held or waited for, a call with another limit is refused
// with ErrMode. Admin.Resize changes the limit.
func Limit(permits int) AcquireOption {
	return func(o *acquireOptions) {
		if o.mode != ModeCounted {
			o.permits = 1
		}
		o.be(ModeCounted)
		o.limit = permits
	}
}

// Permits takes that many permits of a counted lock: 1, which is the default, to its Limit,
// which the call must give as well.
// Each permit is a slot, numbered from 0, and a grant takes the lowest free ones: see
// Hold.Slots.
func Permits(permits int) AcquireOption {
	return func(o *acquireOptions) {
		o.be(ModeCounted)
		o.permits = permits
	}
}

// MaxHold bounds how long the lock is held: the cluster frees it after d although its
// session lives. The holder stops earlier. It loses the hold, with ErrMaxHold, after seven
// eighths of d by its own clock, counted from when the grant reached it and not from the
// call. Release then still gives the lock to the next waiter before d is over.
func MaxHold(d time.Duration) AcquireOption { return func(o *acquireOptions) { o.maxHold = d } }

// MinHold keeps the lock from being granted to anyone else until d after the grant, even if
// it is released earlier. Use it for jobs that are shorter than the difference between the
// callers' clocks. Release and Session.Close return at once all the same. If the session is
// lost, the lock is free without delay.
func MinHold(d time.Duration) AcquireOption { return func(o *acquireOptions) { o.minHold = d } }

// LockDelay keeps the lock from being granted for d after this hold was lost: its session
// expired or was forced to end, its process restarted, or it exceeded MaxHold. Use it for
// stores that cannot check tokens. Release and Close cause no delay, except Close of a
// RemoteClient session. The idea is Chubby's (Burrows, OSDI 2006).
func LockDelay(d time.Duration) AcquireOption { return func(o *acquireOptions) { o.delay = d } }

// Linger lets this process keep the lock for up to d after a release, idle. If the same session
// asks for it again with the same options, it is granted at once from memory, with a larger token.
// When any other caller asks for it, this process gives it up: at once if it lies idle, or
// with the present holder's release. Use it for names that mostly come to the same process. It is
// for exclusive locks on one name, without MaxHold or MinHold; d is at least 50 ms. Node.Describe
// shows such a lock as held. See docs/LOCKS.md#linger.
func Linger(d time.Duration) AcquireOption { return func(o *acquireOptions) { o.linger = d } }

// Value publishes a text with the hold, and with the wait for it: Describe and Watch show
// it. At most MaxValueLen bytes of UTF-8. See Hold.SetValue.
func Value(value string) AcquireOption { return func(o *acquireOptions) { o.value = value } }

// A SessionOption sets one option of a new session. A nil one is ignored.
type SessionOption func(*sessionOptions)

type sessionOptions struct {
	ttl      time.Duration
	owner    string
	maxWaits int // negative for any number
	remote   bool
	first    *group // where it is opened before anything is asked in it; nil for any
}

// TTL sets the time within which the session's locks are free after a crash. Default:
// Options.SessionTTL, whose limits apply here too. Fractions of a millisecond are cut off.
func TTL(ttl time.Duration) SessionOption {
	return func(o *sessionOptions) { o.ttl = ttl }
}

// Owner sets the name that others see: at most MaxOwnerLen bytes of UTF-8. Default:
// Options.Owner.
func Owner(name string) SessionOption {
	return func(o *sessionOptions) { o.owner = name }
}

// MaxWaits sets how many places in wait queues the session may have at once: beyond that,
// Acquire returns ErrQueueFull at once. A wait for several names takes a place for each
// name. With several groups (Options.Groups) the maximum applies to each group. Default,
// and for a negative number: no maximum.
func MaxWaits(places int) SessionOption {
	return func(o *sessionOptions) { o.maxWaits = places }
}

// RemoteClient is for a session that holds locks for a client outside this process, which
// learns of a loss later than this process does. Its holds count as lost and not as
// released whenever the session ends, so their LockDelay applies after Session.Close and
// Node.Shutdown too. It does not apply after Hold.Release. See
// docs/design/outside-clients.md.
func RemoteClient() SessionOption { return func(o *sessionOptions) { o.remote = true } }

// check returns what is wrong with the options.
func (o *acquireOptions) check(electionTimeout time.Duration) error {
	if o.plain() {
		return nil
	}
	if !wire.ValidText(o.value, MaxValueLen) {
		return invalidValue(o.value)
	}
	if !o.mode.Valid() {
		return fmt.Errorf("%w: Shared and Limit cannot be combined", ErrMode)
	}
	if o.mode == ModeCounted && o.limit == 0 {
		return &InvalidError{"Limit", "0", fmt.Sprintf("must be 1 to %d, and given with Permits", MaxPermits)}
	}
	if o.mode == ModeCounted && (o.limit < 1 || o.limit > MaxPermits) {
		return invalidLimit(o.limit)
	}
	if o.mode == ModeCounted && (o.permits < 1 || o.permits > o.limit) {
		return &InvalidError{"Permits", fmt.Sprintf("%d permits of %d", o.permits, o.limit), "must be 1 to the limit"}
	}
	for _, x := range []struct {
		what string
		d    time.Duration
	}{{"MaxHold", o.maxHold}, {"MinHold", o.minHold}, {"LockDelay", o.delay}} {
		switch {
		case x.d < 0 || x.d > wire.MaxTerm:
			return &InvalidError{x.what, x.d.String(), fmt.Sprintf("must be 0 to %v", wire.MaxTerm)}
		case x.d > 0 && x.d < electionTimeout:
			return &InvalidError{x.what, x.d.String(), fmt.Sprintf("must be at least the election timeout, %v", electionTimeout)}
		}
	}
	if err := o.checkLinger(); err != nil {
		return err
	}
	if o.maxHold > 0 && o.minHold > trusted(o.maxHold) {
		return &InvalidError{"MinHold", o.minHold.String(), fmt.Sprintf("must be at most seven eighths of MaxHold, %v", o.maxHold)}
	}
	return nil
}

// checkLinger refuses what a hold that goes from one holder to the next in memory cannot promise.
func (o *acquireOptions) checkLinger() error {
	switch {
	case o.linger == 0:
		return nil
	case o.linger < minLinger || o.linger > wire.MaxTerm:
		return &InvalidError{"Linger", o.linger.String(), fmt.Sprintf("must be %v to %v", minLinger, wire.MaxTerm)}
	case o.mode != ModeExclusive:
		return &InvalidError{"Linger", o.linger.String(), "must not be combined with Shared or Limit: only an exclusive lock can linger"}
	case o.maxHold+o.minHold > 0:
		return &InvalidError{"Linger", o.linger.String(), "must not be combined with MaxHold or MinHold: the cluster does not see when a holder begins"}
	}
	return nil
}

func invalidValue(value string) error {
	return &InvalidError{"Value", shortened(value), fmt.Sprintf("must be UTF-8 of at most %d bytes", MaxValueLen)}
}

func invalidLimit(limit int) error {
	return &InvalidError{"Limit", strconv.Itoa(limit), fmt.Sprintf("must be 1 to %d", MaxPermits)}
}

// trusted is how long the holder of a lock relies on a MaxHold. It leaves room for
// a clock of the leader that runs by an eighth faster than its own.
func trusted(maxHold time.Duration) time.Duration { return maxHold / 8 * 7 }

// checkNames returns what is wrong with the names of one acquisition, and them in
// the order in which the log wants them.
func checkNames(names []string) ([]string, error) {
	rule := fmt.Sprintf("must be 1 to %d different names", MaxNames)
	switch {
	case len(names) == 0:
		return nil, &InvalidError{"names", "no name given", rule}
	case len(names) > MaxNames:
		return nil, &InvalidError{"names", fmt.Sprintf("%d names", len(names)), rule}
	}
	var errs []error
	for _, name := range names {
		errs = append(errs, checkLockable(name))
	}
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	sorted := slices.Sorted(slices.Values(names))
	for i, name := range sorted[1:] {
		if sorted[i] == name {
			return nil, &InvalidError{"names", fmt.Sprintf("%q twice", name), rule}
		}
	}
	return sorted, nil
}

// checkLockable reports a name that callers cannot lock. With the lock of a slot they would stop a part of the fast tier.
func checkLockable(name string) error {
	if strings.HasPrefix(name, slotPrefix) {
		return &InvalidError{"name", shortened(name), fmt.Sprintf("must not begin with %q: replicas lock these names for the fast tier", slotPrefix)}
	}
	return checkName(name)
}

// A request is what an acquire asks for, once it was checked.
type request struct {
	name    string   // the only name, or the first
	names   []string // all, if there are several
	options acquireOptions
}

func checkCall(ctx context.Context, name string) error {
	return errors.Join(checkCtx(ctx), checkName(name))
}

// command is how an acquisition is asked for.
func (x *claim) command() wire.Command {
	c := wire.Command{Op: wire.Acquire, Session: x.session.id.Seq, Hold: x.seq,
		Name: x.name, Mode: uint8(queue.Exclusive), Wait: x.wait, Limit: uint64(x.limit)}
	m := x.more.Load()
	if m == nil || !m.asked {
		if x.session.n.opts.chained { // its owner may see the command itself
			c.Lock = lockfsm.Hash(c.Name)
		}
		return c
	}
	c.Op, c.Name, c.Mode = wire.Take, "", uint8(m.mode)
	if m.linger > 0 {
		c.Op = wire.Linger
	}
	c.More = &wire.More{
		Names: m.names, Permits: uint64(m.permits), Of: uint64(m.limit), MaxWaits: x.session.maxWaits,
		MaxHold: milliseconds(m.maxHold), MinHold: milliseconds(m.minHold), Delay: milliseconds(m.delay), Value: m.value,
	}
	return c
}

// milliseconds rounds up: no time is cut short.
func milliseconds(d time.Duration) uint64 {
	return uint64((d + time.Millisecond - 1) / time.Millisecond)
}

// size is about how many bytes command takes in an entry.
func (c *claim) size() int {
	size := len(c.name) + 32
	if m := c.more.Load(); m != nil {
		size += 64 + len(m.value)
		for _, name := range m.names {
			size += len(name) + 4
		}
	}
	return size
}

const (
	// maxKept is how many locks that linger a process keeps at most: beyond that, those go first
	// that have been idle for longest.
	maxKept = 1 << 14
	// keptBuckets is how many lists they are in, by the hash of their names.
	keptBuckets = 1 << 13
	// lingerLevel is the lowest feature level that knows locks that linger.
	lingerLevel = 5
	// minLinger is the shortest time for which a lock can linger.
	minLinger = 50 * time.Millisecond
	// tokenTime and tokenBurst bound how fast one name uses up tokens, so that its grants
	// do not outrun the microseconds since 1970: see docs/design/linger.md.
	tokenTime  = 2 * time.Microsecond
	tokenBurst = 16
)
