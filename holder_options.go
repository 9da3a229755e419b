package quorumlock

import (
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/queue"
)

// An AcquireOption sets one option of an acquire. A nil one is ignored.
type AcquireOption func(*acquireOptions)

// acquireOptions are what an acquire asks for beside its names.
type acquireOptions struct {
	maxQueue uint32
	mode     queue.Mode
	permits  int
	limit    int // of permits
	maxHold  time.Duration
	minHold  time.Duration
	delay    time.Duration
	value    string
	linger   time.Duration
}

// optionsOf returns the defaults with opts applied.
func optionsOf(opts []AcquireOption) acquireOptions {
	o := acquireOptions{maxQueue: math.MaxUint32, mode: queue.Exclusive}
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
	return o.mode == queue.Exclusive && o.permits == 0 && o.limit == 0 && o.maxHold == 0 && o.minHold == 0 && o.delay == 0 && o.value == "" && o.linger == 0
}

// be sets the mode. Two different ones make none, which check refuses.
func (o *acquireOptions) be(m queue.Mode) {
	if o.mode != queue.Exclusive && o.mode != m {
		m = 0
	}
	o.mode = m
}

// check returns what is wrong with the options.
func (o *acquireOptions) check(electionTimeout time.Duration) error {
	if o.plain() {
		return nil
	}
	if !wire.ValidText(o.value, wire.MaxValue) {
		return invalidValue(o.value)
	}
	if !o.mode.Valid() {
		return fmt.Errorf("%w: Shared and Limit cannot be combined", ErrMode)
	}
	if o.mode == queue.Counted && o.limit == 0 {
		return newInvalid("Limit", "0", fmt.Sprintf("must be 1 to %d, and given with Permits", wire.MaxPermits))
	}
	if o.mode == queue.Counted && (o.limit < 1 || o.limit > wire.MaxPermits) {
		return invalidLimit(o.limit)
	}
	if o.mode == queue.Counted && (o.permits < 1 || o.permits > o.limit) {
		return newInvalid("Permits", fmt.Sprintf("%d permits of %d", o.permits, o.limit), "must be 1 to the limit")
	}
	for _, x := range []struct {
		what string
		d    time.Duration
	}{{"MaxHold", o.maxHold}, {"MinHold", o.minHold}, {"LockDelay", o.delay}} {
		switch {
		case x.d < 0 || x.d > wire.MaxTerm:
			return newInvalid(x.what, x.d.String(), fmt.Sprintf("must be 0 to %v", wire.MaxTerm))
		case x.d > 0 && x.d < electionTimeout:
			return newInvalid(x.what, x.d.String(), fmt.Sprintf("must be at least the election timeout, %v", electionTimeout))
		}
	}
	if err := o.checkLinger(); err != nil {
		return err
	}
	if o.maxHold > 0 && o.minHold > trusted(o.maxHold) {
		return newInvalid("MinHold", o.minHold.String(), fmt.Sprintf("must be at most seven eighths of MaxHold, %v", o.maxHold))
	}
	return nil
}

// checkLinger refuses what a hold that goes from one holder to the next in memory cannot promise.
func (o *acquireOptions) checkLinger() error {
	switch {
	case o.linger == 0:
		return nil
	case o.linger < minLinger || o.linger > wire.MaxTerm:
		return newInvalid("Linger", o.linger.String(), fmt.Sprintf("must be %v to %v", minLinger, wire.MaxTerm))
	case o.mode != queue.Exclusive:
		return newInvalid("Linger", o.linger.String(), "must not be combined with Shared or Limit: only an exclusive lock can linger")
	case o.maxHold+o.minHold > 0:
		return newInvalid("Linger", o.linger.String(), "must not be combined with MaxHold or MinHold: the cluster does not see when a holder begins")
	}
	return nil
}

// A SessionOption sets one option of a new session. A nil one is ignored.
type SessionOption func(*sessionOptions)

// sessionOptions are what a new session is asked for with.
type sessionOptions struct {
	ttl      time.Duration
	owner    string
	maxWaits int // negative for any number
	remote   bool
	first    *group // where it is opened before anything is asked in it; nil for any
}

// anyNumber is a limit that is none.
const anyNumber = math.MaxUint64

// sessionDefaults are the options of a session for which nothing was asked.
func (n *holder) sessionDefaults() sessionOptions {
	return sessionOptions{ttl: n.SessionTTL, owner: n.Owner, maxWaits: -1}
}

// trusted is how long the holder of a lock relies on a MaxHold. It leaves room for
// a clock of the leader that runs by an eighth faster than its own.
func trusted(maxHold time.Duration) time.Duration { return maxHold / 8 * 7 }

// milliseconds rounds up: no time is cut short.
func milliseconds(d time.Duration) uint64 {
	return uint64((d + time.Millisecond - 1) / time.Millisecond)
}
