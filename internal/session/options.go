package session

import (
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/queue"
)

// An AcquireOption sets one option of an acquire. A nil option is ignored.
type AcquireOption func(*AcquireOptions)

// AcquireOptions holds the options of an acquire. Package quorumlock documents them.
type AcquireOptions struct {
	MaxQueue uint32        // fail instead of waiting if the queue is this long
	Mode     queue.Mode    // exclusive, shared or counted (a semaphore)
	Permits  int           // number of permits to take of a counted lock
	Limit    int           // total number of permits of a counted lock
	MaxHold  time.Duration // the hold is lost after this time
	MinHold  time.Duration // the lock stays taken for this time, even if it is released earlier
	Delay    time.Duration // LockDelay: how long the lock stays unavailable after its hold is lost
	Value    string        // published with the hold
	Linger   time.Duration // how long the released lock stays cached in this process
}

// OptionsOf returns the defaults with opts applied.
func OptionsOf(opts []AcquireOption) AcquireOptions {
	o := AcquireOptions{MaxQueue: math.MaxUint32, Mode: queue.Exclusive}
	if len(opts) > 0 {
		return o.with(opts) // a separate function, so that o does not escape to the heap when there are no options
	}
	return o
}

// optionsPool holds scratch values that options are applied to. An AcquireOption must not retain its argument.
var optionsPool = sync.Pool{New: func() any { return new(AcquireOptions) }}

func (o AcquireOptions) with(opts []AcquireOption) AcquireOptions {
	changed := optionsPool.Get().(*AcquireOptions)
	defer optionsPool.Put(changed)
	*changed = o
	for _, opt := range opts {
		if opt != nil {
			opt(changed)
		}
	}
	return *changed
}

// isPlainExclusive reports whether a plain Acquire command can express the options.
func (o *AcquireOptions) isPlainExclusive() bool {
	return o.Mode == queue.Exclusive && o.Permits == 0 && o.Limit == 0 &&
		o.MaxHold == 0 && o.MinHold == 0 && o.Delay == 0 && o.Value == "" && o.Linger == 0
}

// SetMode sets the lock mode. Setting two different modes yields an invalid mode, which the validate method rejects.
func (o *AcquireOptions) SetMode(m queue.Mode) {
	if o.Mode != queue.Exclusive && o.Mode != m {
		m = 0
	}
	o.Mode = m
}

// validate validates the options.
func (o *AcquireOptions) validate(electionTimeout time.Duration) error {
	if o.isPlainExclusive() {
		return nil
	}
	if !wire.ValidText(o.Value, wire.MaxValue) {
		return check.InvalidValue(o.Value)
	}
	if !o.Mode.Valid() {
		return fmt.Errorf("%w: Shared and Limit cannot be combined", errs.ErrMode)
	}
	if o.Mode == queue.Counted && o.Limit == 0 {
		return check.Invalid("Limit", "0", fmt.Sprintf("must be 1 to %d; Permits needs a Limit", wire.MaxPermits))
	}
	if o.Mode == queue.Counted && (o.Limit < 1 || o.Limit > wire.MaxPermits) {
		return check.InvalidLimit(o.Limit)
	}
	if o.Mode == queue.Counted && (o.Permits < 1 || o.Permits > o.Limit) {
		return check.Invalid("Permits", fmt.Sprintf("%d permits of %d", o.Permits, o.Limit), "must be 1 to the limit")
	}
	for _, x := range []struct {
		what string
		d    time.Duration
	}{{"MaxHold", o.MaxHold}, {"MinHold", o.MinHold}, {"LockDelay", o.Delay}} {
		switch {
		case x.d < 0 || x.d > wire.MaxDuration:
			return check.Invalid(x.what, x.d.String(), fmt.Sprintf("must be 0 to %v", wire.MaxDuration))
		case x.d > 0 && x.d < electionTimeout:
			return check.Invalid(x.what, x.d.String(), fmt.Sprintf("must be at least the election timeout, %v", electionTimeout))
		}
	}
	if err := o.validateLinger(); err != nil {
		return err
	}
	if o.MaxHold > 0 && o.MinHold > DiscountDrift(o.MaxHold) {
		return check.Invalid("MinHold", o.MinHold.String(), fmt.Sprintf("must be at most seven eighths of MaxHold, %v", o.MaxHold))
	}
	return nil
}

// validateLinger validates Linger. It rejects the options that cannot be guaranteed for a lock that passes between
// holders in this process's cache.
func (o *AcquireOptions) validateLinger() error {
	switch {
	case o.Linger == 0:
		return nil
	case o.Linger < minLinger || o.Linger > wire.MaxDuration:
		return check.Invalid("Linger", o.Linger.String(), fmt.Sprintf("must be %v to %v", minLinger, wire.MaxDuration))
	case o.Mode != queue.Exclusive:
		return check.Invalid("Linger", o.Linger.String(), "must not be combined with Shared or Limit: only an exclusive lock can linger")
	case o.MaxHold+o.MinHold > 0:
		return check.Invalid("Linger", o.Linger.String(), "must not be combined with MaxHold or MinHold: the cluster does not see local grants of a cached lock, so it cannot time them")
	}
	return nil
}

// A SessionOption sets one option of a new session. A nil option is ignored.
type SessionOption func(*SessionOptions)

// SessionOptions holds the options of a new session.
type SessionOptions struct {
	TTL        time.Duration
	Owner      string // label that identifies the holder to others
	MaxWaits   int    // most queues that the session may wait in; negative for no limit
	Remote     bool   // the code that uses its locks runs in another process
	ClosesLast bool   // close it last at shutdown: its lock entitles this replica to serve a slot (a shard of the in-memory fast tier)
	FirstLock  string // a lock name, in whose Raft group the session is opened first; "" for any group
	IsInternal bool   // its locks are not the application's: no statistic, status or warning of this process counts them

	// OnYield, unless it is nil, gets each request to yield one of the session's locks, in a goroutine of its own. A holder of
	// thousands of locks then needs no goroutine for each.
	OnYield func(name string, request locktype.Audit)
}

// unlimitedWaits is the value of Session.maxWaits that sets no limit.
const unlimitedWaits = math.MaxUint64

// unlimitedWaitsOption is the value of SessionOptions.MaxWaits that sets no limit.
const unlimitedWaitsOption = -1

// SessionDefaults returns the default options of a session.
func (m *Manager) SessionDefaults() SessionOptions {
	return SessionOptions{TTL: m.SessionTTL, Owner: m.Owner, MaxWaits: unlimitedWaitsOption}
}

// DiscountDrift returns seven eighths of d, a duration that another process measures, such as MaxHold or a lease. This
// process may rely on that much of d, even if the other clock runs an eighth faster.
func DiscountDrift(d time.Duration) time.Duration { return d / 8 * 7 }

// Milliseconds converts d to milliseconds. It rounds up, so that no duration is shortened.
func Milliseconds(d time.Duration) uint64 {
	return uint64((d + time.Millisecond - 1) / time.Millisecond)
}
