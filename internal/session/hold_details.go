package session

import (
	"time"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/locktype"
)

// holdExtras holds the rarely used notification state of a lock request. It and its fields are allocated on demand, to
// keep Hold small.
type holdExtras struct {
	done     chan struct{} // closed when the hold ends
	freed    chan struct{} // closed when the cluster has freed the lock; for Release callers after the first
	contexts map[*holdContext]struct{}
	err      error               // why the request was rejected or the hold was lost
	blocker  *locktype.HeldError // on a client, the lock's holders when the request was queued
}

// ensureExtras returns the request's extras, and allocates them if necessary. A hold from the process's lock cache is
// normally released without the mutex. ensureExtras marks it as watched, so that its release takes the mutex, closes
// done and cancels the contexts. The caller must hold Env.Mu.
func (lr *lockRequest) ensureExtras() *holdExtras {
	lr.rawState.CompareAndSwap(uint32(requestCached), uint32(requestCachedWatched))
	if lr.extras == nil {
		lr.extras = new(holdExtras)
	}
	return lr.extras
}

// cancelContextsLocked cancels the contexts derived from the hold, each in its own goroutine. Canceling a context calls
// into its parent, which may be a user-defined type that blocks, and Env.Mu is held.
func (e *holdExtras) cancelContextsLocked(err error) {
	for hc := range e.contexts {
		go hc.cancel(err)
	}
	e.contexts = nil
}

// holdDetails holds the state that a plain exclusive lock on one name does not need. The first group of fields does not
// change once the hold is returned to its caller, except for Mode on a downgrade. Env.Mu guards Mode and the other
// fields.
type holdDetails struct {
	extended      bool            // the request needs more than a plain Acquire command can express
	names         []string        // all names, sorted
	tokens        []fencing.Token // by index in names
	permitIndexes []int           // the permits held in a counted lock (semaphore)
	AcquireOptions
	maxHoldDeadline time.Duration // local end of MaxHold on the lease clock; 0 for none

	missing int                        // number of names not granted yet
	timer   *clock.Timer               // ends the hold at maxHoldDeadline
	yield   chan locktype.YieldRequest // the latest unread request to give up the lock

	parts     []*Hold      // the per-group holds, if this is a lock set (a hold that spans Raft groups)
	parentSet *lockRequest // the lock set that this hold is a part of, or nil
}

func newHoldDetails(r AcquireArgs) *holdDetails {
	d := &holdDetails{extended: true, names: r.Names, AcquireOptions: r.Options}
	if len(d.names) == 0 {
		d.names = []string{r.Name}
	}
	d.tokens, d.missing = make([]fencing.Token, len(d.names)), len(d.names)
	return d
}

// ensureDetailsLocked returns the request's details, and allocates them if necessary. The caller must hold Env.Mu.
func (lr *lockRequest) ensureDetailsLocked() *holdDetails {
	d := lr.details.Load()
	if d == nil {
		d = &holdDetails{names: []string{lr.name}, tokens: []fencing.Token{lr.token}, AcquireOptions: OptionsOf(nil)}
		lr.details.Store(d)
	}
	return d
}

func (lr *lockRequest) names() []string {
	if d := lr.details.Load(); d != nil {
		return d.names
	}
	return []string{lr.name}
}

// parts returns the per-group holds of a lock set, or nil for a hold within one group.
func (lr *lockRequest) parts() []*Hold {
	if d := lr.details.Load(); d != nil {
		return d.parts
	}
	return nil
}

// parentSetLocked returns the lock set that this hold is a part of, or nil. The caller must hold Env.Mu.
func (lr *lockRequest) parentSetLocked() *lockRequest {
	if d := lr.details.Load(); d != nil {
		return d.parentSet
	}
	return nil
}

// notifyYieldLocked delivers a yield request to the holder, replacing an unread one. The caller must hold Env.Mu.
func (lr *lockRequest) notifyYieldLocked(r locktype.YieldRequest) {
	d := lr.ensureDetailsLocked()
	if d.parentSet != nil {
		d = d.parentSet.ensureDetailsLocked()
	}
	latest := d.yieldChan()
	select {
	case <-latest:
	default:
	}
	latest <- r
}

func (d *holdDetails) yieldChan() chan locktype.YieldRequest {
	if d.yield == nil {
		d.yield = make(chan locktype.YieldRequest, 1)
	}
	return d.yield
}
