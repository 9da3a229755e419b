package session

import (
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
)

// An AcquireOption sets one option of an acquire. A nil one is ignored.
type AcquireOption func(*AcquireOptions)

// AcquireOptions are what an acquire asks for beside its names.
type AcquireOptions struct {
	MaxQueue uint32
	Mode     queue.Mode
	Permits  int
	Limit    int // of permits
	MaxHold  time.Duration
	MinHold  time.Duration
	Delay    time.Duration
	Value    string
	Linger   time.Duration
}

// OptionsOf returns the defaults with opts applied.
func OptionsOf(opts []AcquireOption) AcquireOptions {
	o := AcquireOptions{MaxQueue: math.MaxUint32, Mode: queue.Exclusive}
	if len(opts) > 0 {
		return o.with(opts) // apart, since it takes memory for them
	}
	return o
}

// changing are options that are being set. No AcquireOption keeps them.
var changing = sync.Pool{New: func() any { return new(AcquireOptions) }}

func (o AcquireOptions) with(opts []AcquireOption) AcquireOptions {
	changed := changing.Get().(*AcquireOptions)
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
func (o *AcquireOptions) plain() bool {
	return o.Mode == queue.Exclusive && o.Permits == 0 && o.Limit == 0 &&
		o.MaxHold == 0 && o.MinHold == 0 && o.Delay == 0 && o.Value == "" && o.Linger == 0
}

// SetMode sets the mode. Two different ones make none, which check refuses.
func (o *AcquireOptions) SetMode(m queue.Mode) {
	if o.Mode != queue.Exclusive && o.Mode != m {
		m = 0
	}
	o.Mode = m
}

// check returns what is wrong with the options.
func (o *AcquireOptions) check(electionTimeout time.Duration) error {
	if o.plain() {
		return nil
	}
	if !wire.ValidText(o.Value, wire.MaxValue) {
		return check.InvalidValue(o.Value)
	}
	if !o.Mode.Valid() {
		return fmt.Errorf("%w: Shared and Limit cannot be combined", errs.ErrMode)
	}
	if o.Mode == queue.Counted && o.Limit == 0 {
		return check.Invalid("Limit", "0", fmt.Sprintf("must be 1 to %d, and given with Permits", wire.MaxPermits))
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
	if err := o.checkLinger(); err != nil {
		return err
	}
	if o.MaxHold > 0 && o.MinHold > DiscountDrift(o.MaxHold) {
		return check.Invalid("MinHold", o.MinHold.String(), fmt.Sprintf("must be at most seven eighths of MaxHold, %v", o.MaxHold))
	}
	return nil
}

// checkLinger refuses what a hold that goes from one holder to the next in memory cannot promise.
func (o *AcquireOptions) checkLinger() error {
	switch {
	case o.Linger == 0:
		return nil
	case o.Linger < minLinger || o.Linger > wire.MaxDuration:
		return check.Invalid("Linger", o.Linger.String(), fmt.Sprintf("must be %v to %v", minLinger, wire.MaxDuration))
	case o.Mode != queue.Exclusive:
		return check.Invalid("Linger", o.Linger.String(), "must not be combined with Shared or Limit: only an exclusive lock can linger")
	case o.MaxHold+o.MinHold > 0:
		return check.Invalid("Linger", o.Linger.String(), "must not be combined with MaxHold or MinHold: the cluster does not see when a holder begins")
	}
	return nil
}

// A SessionOption sets one option of a new session. A nil one is ignored.
type SessionOption func(*SessionOptions)

// SessionOptions are what a new session is asked for with.
type SessionOptions struct {
	TTL        time.Duration
	Owner      string
	MaxWaits   int // negative for any number
	Remote     bool
	ClosesLast bool   // at a shutdown, since it owns a slot of the fast tier that is to be handed over
	FirstGroup *Group // where it is opened before anything is asked in it; nil for any
}

// anyNumber is a limit that is none.
const anyNumber = math.MaxUint64

// SessionDefaults are the options of a session for which nothing was asked.
func (hr *Manager) SessionDefaults() SessionOptions {
	return SessionOptions{TTL: hr.SessionTTL, Owner: hr.Owner, MaxWaits: -1}
}

// DiscountDrift is how long the holder of a lock relies on a MaxHold. It leaves room for
// a clock of the leader that runs by an eighth faster than its own.
func DiscountDrift(maxHold time.Duration) time.Duration { return maxHold / 8 * 7 }

// Milliseconds rounds up: no time is cut short.
func Milliseconds(d time.Duration) uint64 {
	return uint64((d + time.Millisecond - 1) / time.Millisecond)
}
