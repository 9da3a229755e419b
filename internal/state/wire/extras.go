package wire

import (
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/sessions"
)

// Format limits of version 2 and later. The limits of version 1 are in wire.go.
const (
	// MaxNames is the maximum number of names in one lock request.
	MaxNames = 64
	// MaxPermits is the maximum number of permits of a counted lock (a semaphore).
	MaxPermits = 1 << 16
	// MaxReason is the maximum length of the reason given for an administrative command, in bytes.
	MaxReason = 256
	// MaxValue is the maximum length of the value that a hold publishes, in bytes.
	MaxValue = 1 << 10
	// MaxJobs is the maximum number of jobs whose last tick (scheduled run) is recorded.
	MaxJobs = 1 << 16
	// MaxDuration is the maximum duration of a timer of a hold or a lock. Longer durations are clamped to it.
	MaxDuration = 366 * 24 * time.Hour

	// TokensPerCachedLock is the number of fencing tokens, including the granted one, that a process may use while it
	// caches a lock and grants it locally.
	TokensPerCachedLock = 4096
	// MaxReserve is the maximum number of tokens that one ReserveTokens command takes.
	MaxReserve = 1 << 20
)

// extendedCommand writes the fields of an operation that was added in version 2 or later. Most of them are in c.Extras,
// where some fields have a different meaning for each operation.
func (w writer) extendedCommand(c *Command) {
	extras := c.Extras
	switch c.Op {
	case AcquireWithOptions, AcquireCached:
		w.acquireWithOptions(c, extras)
	case ConfirmGrant:
		w.requestID(c)
	case Downgrade:
		w.requestID(c)
		w.uint(extras.CallID)
	case Resize:
		w.string(c.Name)
		w.uint(extras.Total) // new number of permits
		w.uint(extras.CallID)
	case Revoke:
		w.string(c.Name)
		w.uint(uint64(extras.Token))
		w.audit(extras)
	case Evict:
		w.session(extras.Target)
		w.audit(extras)
	case RequestYield:
		w.string(c.Name)
		w.audit(extras)
	case FireTimer:
		w.session(extras.Target)
		w.uint(c.RequestSeq)
		w.uint(uint64(extras.Kind)) // which timer has elapsed
	case Publish:
		w.requestID(c)
		w.uint(extras.CallID)
		w.string(extras.Value)
	case HandOver:
		w.requestID(c)
		w.uint(extras.CallID)
		w.session(extras.Target)
	case ClaimTick:
		w.string(c.Name)
		w.int(extras.Tick)
		w.uint(extras.CallID)
	case ForgetJob:
		w.string(c.Name)
		w.uint(extras.CallID)
	case Restore:
		w.restorePart(extras.Part)
	case BindDisk:
		w.uint(c.Replica)
		w.id128(extras.Key) // the disk ID (random ID of the data directory)
	case WriteBack: // ends the caching of a lock: the last token used, and whether the lock is unused
		w.requestID(c)
		w.uint(uint64(extras.Token))
		w.bool(extras.Idle)
	case AdvanceTokens:
		w.uint(uint64(extras.Token))
		w.uint(extras.CallID)
	case ReserveTokens:
		w.uint(extras.Total) // number of tokens
		w.uint(extras.CallID)
	case SetClusterID:
		w.identity(*extras.Identity)
	case BindClient:
		// The proposing client is part of a replica's process, which uses it to reach the fast tier (locks that another
		// replica grants from memory). Target names that process by its replica ID and epoch, in the form of a session
		// ID. The client can be expired once that process has ended.
		w.session(extras.Target)
	case ForgetReplica:
		w.uint(c.Replica)
	}
}

func (w writer) acquireWithOptions(c *Command, extras *Extras) {
	w.uint(c.Session)
	w.uint(c.RequestSeq)
	w.array(len(extras.Names))
	for _, name := range extras.Names {
		w.string(name)
	}
	w.uint(uint64(c.Mode))
	w.bool(c.Wait)
	w.uint(c.MaxWaiters)
	w.uint(extras.MaxWaitsPerSession)
	w.uint(extras.Permits)
	w.uint(extras.Total) // size of the semaphore
	w.uint(extras.MaxHold)
	w.uint(extras.MinHold)
	w.uint(extras.Delay)
	w.string(extras.Value)
}

// requestID writes the fields that identify a lock request within its process.
func (w writer) requestID(c *Command) {
	w.uint(c.Session)
	w.uint(c.RequestSeq)
	w.uint(uint64(c.NameHash))
}

func (w writer) session(id sessions.ID) {
	w.uint(id.Replica)
	w.uint(id.Epoch)
	w.uint(id.Seq)
}

// audit writes the call number, the operator and the reason of an administrative command.
func (w writer) audit(extras *Extras) {
	w.uint(extras.CallID)
	w.string(extras.By)
	w.string(extras.Reason)
}

// extendedCommand reads the fields that writer.extendedCommand wrote. Their meanings are noted there.
func (r *reader) extendedCommand(c *Command) {
	extras := new(Extras)
	c.Extras = extras
	switch c.Op {
	case AcquireWithOptions, AcquireCached:
		r.acquireWithOptions(c, extras)
	case ConfirmGrant:
		r.requestID(c)
	case Downgrade:
		r.requestID(c)
		extras.CallID = r.uint()
	case Resize:
		c.Name = r.name()
		extras.Total, extras.CallID = r.uint(), r.uint() // Total is the new number of permits
	case Revoke:
		c.Name = r.name()
		extras.Token = fencing.Token(r.uint())
		r.audit(extras)
	case Evict:
		extras.Target = r.session()
		r.audit(extras)
	case RequestYield:
		c.Name = r.name()
		r.audit(extras)
	case FireTimer:
		extras.Target = r.session()
		c.RequestSeq = r.uint()
		extras.Kind = r.uint8()
	case Publish:
		r.requestID(c)
		extras.CallID, extras.Value = r.uint(), r.text(MaxValue, "value")
	case HandOver:
		r.requestID(c)
		extras.CallID, extras.Target = r.uint(), r.session()
	case ClaimTick:
		c.Name = r.name()
		extras.Tick, extras.CallID = r.int(), r.uint()
	case ForgetJob:
		c.Name = r.name()
		extras.CallID = r.uint()
	case Restore:
		extras.Part = r.restorePart()
	case BindDisk:
		c.Replica, extras.Key = r.uint(), r.nonzeroID128() // Key is the disk ID
		if r.err == nil && c.Replica == 0 {
			r.fail("disk binding of replica 0")
		}
	case WriteBack:
		r.requestID(c)
		extras.Token, extras.Idle = fencing.Token(r.uint()), r.bool()
	case AdvanceTokens:
		extras.Token, extras.CallID = fencing.Token(r.uint()), r.uint()
	case ReserveTokens:
		extras.Total, extras.CallID = r.uint(), r.uint() // Total is the number of tokens
	case SetClusterID:
		extras.Identity = new(r.identity())
	case BindClient:
		extras.Target = r.session()
	case ForgetReplica:
		c.Replica = r.uint()
	}
}

func (r *reader) acquireWithOptions(c *Command, extras *Extras) {
	c.Session, c.RequestSeq = r.uint(), r.uint()
	n := r.arrayLen(MaxNames, "names")
	for i := 0; i < n && r.err == nil; i++ {
		name := r.name()
		if r.err == nil && i > 0 && name <= extras.Names[i-1] {
			r.fail("names out of order at %q", name)
		}
		extras.Names = append(extras.Names, name)
	}
	if r.err == nil && n == 0 {
		r.fail("acquire without names")
	}
	c.Mode, c.Wait, c.MaxWaiters = r.uint8(), r.bool(), r.uint()
	extras.MaxWaitsPerSession = r.uint()
	extras.Permits, extras.Total = r.uint(), r.uint() // Total is the size of the semaphore
	extras.MaxHold, extras.MinHold, extras.Delay = r.uint(), r.uint(), r.uint()
	extras.Value = r.text(MaxValue, "value")
}

func (r *reader) name() string {
	name := r.text(MaxName, "name")
	if r.err == nil && name == "" {
		r.fail("empty name")
	}
	return name
}

func (r *reader) requestID(c *Command) {
	c.Session, c.RequestSeq, c.NameHash = r.uint(), r.uint(), r.uint32()
}

func (r *reader) session() sessions.ID {
	return sessions.ID{Replica: r.uint(), Epoch: r.uint(), Seq: r.uint()}
}

func (r *reader) audit(extras *Extras) {
	extras.CallID = r.uint()
	extras.By = r.text(MaxOwner, "by")
	extras.Reason = r.text(MaxReason, "reason")
}
