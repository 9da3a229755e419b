package session

import (
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
)

// This file builds the log commands that acquire, cancel and release the lock of a lockRequest.

// command returns the log command for the request: Acquire for a plain exclusive lock, AcquireCached for a lock that
// this process may cache after its release (Linger), and AcquireWithOptions for any other options or several names.
func (lr *lockRequest) command() wire.Command {
	c := wire.Command{Op: wire.Acquire, Session: lr.session.id.Seq, RequestSeq: lr.seq,
		Name: lr.name, Mode: uint8(queue.Exclusive), Wait: lr.mayWait, MaxWaiters: uint64(lr.maxQueue)}
	d := lr.details.Load()
	if d == nil || !d.needsExtras {
		return c
	}
	c.Op, c.Name, c.Mode = wire.AcquireWithOptions, "", uint8(d.Mode)
	if d.Linger > 0 {
		c.Op = wire.AcquireCached
	}
	// Total is the capacity of a semaphore. MaxWaitsPerSession is the most queues that the session may wait in, whereas
	// MaxWaiters above limits the length of this lock's queue. Delay is how long the lock stays unavailable after the
	// hold is lost.
	c.Extras = &wire.Extras{
		Names: d.names, Permits: uint64(d.Permits), Total: uint64(d.Limit), MaxWaitsPerSession: lr.session.maxWaits,
		MaxHold: Milliseconds(d.MaxHold), MinHold: Milliseconds(d.MinHold), Delay: Milliseconds(d.Delay), Value: d.Value,
	}
	return c
}

// size estimates the encoded size of the request's command in bytes.
func (lr *lockRequest) size() int {
	size := len(lr.name) + 32
	if d := lr.details.Load(); d != nil {
		size += 64 + len(d.Value)
		for _, name := range d.names {
			size += len(name) + 4
		}
	}
	return size
}

// enqueueOpLocked queues a Cancel or Release command for the request.
func (lr *lockRequest) enqueueOpLocked(op wire.Op) {
	lr.session.group.proposer.enqueueUrgent(lr.fillCommand(wire.Command{Op: op}))
}

// fillCommand returns c with the fields that identify the request filled in.
func (lr *lockRequest) fillCommand(c wire.Command) wire.Command {
	c.Session, c.RequestSeq, c.NameHash = lr.session.id.Seq, lr.seq, lockfsm.Hash(lr.name)
	return c
}
