package session

import (
	"context"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/locktype"
)

// A holdNotifier holds the channels, contexts and errors through which a lockRequest reports its end. (A Hold is a
// wrapper around a granted lockRequest.) It is rarely needed, so it and its fields are allocated on demand, to keep
// Hold small.
type holdNotifier struct {
	done     chan struct{}                         // closed when the hold ends
	freed    chan struct{}                         // closed when the cluster has freed the lock; a second concurrent Release waits on it
	contexts map[*context.CancelCauseFunc]struct{} // those that the holder has not canceled, until it releases the hold
	err      error                                 // why the request was rejected or the hold was lost
	blocker  *locktype.HeldError                   // on a client, the lock's holders when the request was queued

	holderStops bool // the holder itself has called for a clean stop, which must not wait for it
}

// ensureNotifier returns the request's notifier, and allocates it if necessary. The caller must hold Manager.Mu.
//
// A hold with the Linger option may be in state requestCached: it is still held, and its release will return the lock
// to this process's cache without taking Manager.Mu. Once the hold has a notifier, the release needs the mutex to close
// done and cancel the contexts. So ensureNotifier changes the state to requestCachedObserved, which makes the release
// take the mutex.
func (lr *lockRequest) ensureNotifier() *holdNotifier {
	lr.rawState.CompareAndSwap(uint32(requestCached), uint32(requestCachedObserved))
	if lr.notifier == nil {
		lr.notifier = new(holdNotifier)
	}
	return lr.notifier
}

// cancelContextsLocked cancels the contexts derived from the hold, each in its own goroutine. Canceling a context calls
// into its parent, which may be a user-defined type that blocks, and Manager.Mu is held.
func (e *holdNotifier) cancelContextsLocked(err error) {
	for canceler := range e.contexts {
		go (*canceler)(err)
	}
	if err == errs.ErrNotHeld { // after a loss, the holder may still work
		e.contexts = nil
	}
}

// holdDetails holds the options, names and tokens of a lockRequest: state that a plain exclusive lock on one name does
// not need. The fields up to maxHoldDeadline do not change once the hold is returned to its caller. The exception is
// AcquireOptions.Mode, which a downgrade changes. Manager.Mu guards Mode and the fields after maxHoldDeadline.
type holdDetails struct {
	needsExtras   bool            // the request's command must carry the options; false if ensureDetailsLocked allocated this struct
	names         []string        // all names, sorted
	tokens        []fencing.Token // by index in names
	permitIndexes []int           // the permits held in a counted lock (semaphore)
	AcquireOptions
	maxHoldDeadline time.Duration // local end of the MaxHold time limit, by Manager.LeaseClock; 0 for none

	numUngranted int                        // number of names not granted yet
	timer        *clock.Timer               // ends the hold at maxHoldDeadline
	yield        chan locktype.YieldRequest // the latest unread request to give up the lock

	parts     []*Hold      // the per-group holds, if this is a lock set (a hold that spans Raft groups)
	parentSet *lockRequest // the lock set that this hold is a part of, or nil
}

func newHoldDetails(r AcquireArgs) *holdDetails {
	d := &holdDetails{needsExtras: true, names: r.Names, AcquireOptions: r.Options}
	if len(d.names) == 0 {
		d.names = []string{r.Name}
	}
	d.tokens, d.numUngranted = make([]fencing.Token, len(d.names)), len(d.names)
	return d
}

// ensureDetailsLocked returns the request's details, and allocates them if necessary. The caller must hold Manager.Mu.
func (lr *lockRequest) ensureDetailsLocked() *holdDetails {
	d := lr.details.Load()
	if d == nil {
		d = &holdDetails{names: []string{lr.name}, tokens: []fencing.Token{lr.token}, AcquireOptions: OptionsOf(nil /* defaults */)}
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

// lockSetParts returns the per-group holds of a lock set, or nil for a hold within one group.
func (lr *lockRequest) lockSetParts() []*Hold {
	if d := lr.details.Load(); d != nil {
		return d.parts
	}
	return nil
}

// parentSetLocked returns the lock set that this hold is a part of, or nil. The caller must hold Manager.Mu.
func (lr *lockRequest) parentSetLocked() *lockRequest {
	if d := lr.details.Load(); d != nil {
		return d.parentSet
	}
	return nil
}

// notifyYieldLocked delivers a yield request to the holder, replacing an unread one. The caller must hold Manager.Mu.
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
	if onYield := lr.session.onYield; onYield != nil {
		go onYield(lr.name, r.Audit)
	}
}

func (d *holdDetails) yieldChan() chan locktype.YieldRequest {
	if d.yield == nil {
		d.yield = make(chan locktype.YieldRequest, 1)
	}
	return d.yield
}
