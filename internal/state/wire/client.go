package wire

import "github.com/quorumlock/quorumlock/sessions"

// A client is a process without a replica. Its client number is stored in the Replica field of IDs. There are two
// kinds, which the Epoch field tells apart. A Go client proposes its own commands, and has epoch 1. A client of the
// lock service is written in another language, and the replicas propose commands on its behalf.

// ServiceClientEpoch is the fixed epoch that marks a client of the lock service.
const ServiceClientEpoch = 2

// IsEnrolledClient reports whether p, which may be nil, has registered (enrolled) as a client. Only such a process has
// a TTL of its own. It is not enough that p.Replica lies in the range of client numbers, which is all that
// sessions.IsClient tests. Older software versions did not reserve that range, so a replica may have an ID in it.
func IsEnrolledClient(p *sessions.Process) bool { return p != nil && p.TTL > 0 }

// IsServiceSession reports whether id has the form of a lock-service session's ID. The result is meaningful only if the
// session's process was enrolled as a client.
func IsServiceSession(id sessions.ID) bool {
	return sessions.IsClient(id.Replica) && id.Epoch == ServiceClientEpoch
}

// ClientCounters tracks the allocation of client numbers. A number is never reused.
type ClientCounters struct {
	Last           uint64 // last number assigned, or 0
	HighestRemoved uint64 // highest number of any client that was removed from the registry
}

// Next returns the number of a new client.
func (c ClientCounters) Next() uint64 { return max(c.Last+1, sessions.FirstClient) }

// MaxClientNumber returns the highest client number allowed at a feature level (the format version that the cluster
// uses). Client numbers start at 2^32. Releases below level 8 end that range at 2^33-1, and treat higher numbers as
// replica IDs.
func MaxClientNumber(level byte) uint64 {
	if level < 8 {
		return 1<<33 - 1
	}
	return sessions.LastClient
}

// The number of fields in a snapshot's process record.
const (
	replicaFields = 6
	clientFields  = 9
)

func processFields(p *sessions.Process) int {
	if IsEnrolledClient(p) {
		return clientFields
	}
	return replicaFields
}

// client reads the fields that only a client has. An old release (commit cee3eef) also wrote them for a replica with an
// ID in the client range. It wrote zeros, whatever the format version of the snapshot.
func (d decoder) client(p *sessions.Process, version byte) {
	p.TTL = d.ttl()
	switch {
	case p.TTL == 0 && p.Epoch >= ServiceClientEpoch:
		// This is a replica with an ID in the client range, and its epoch counts its starts. During its second run, the
		// epoch equaled ServiceClientEpoch, so release cee3eef mistook it for a lock-service client and dropped its
		// commands. The locks from those commands may be missing from the snapshots of all later epochs too.
		d.fail("release cee3eef wrote this snapshot and may have left out the locks of replica %d, whose id is 2^32 or more: "+
			"replace the replica that has this snapshot, or restore a backup that cee3eef never touched", p.Replica)
	case p.TTL == 0:
		if high, low := d.uint(), d.uint(); high != 0 || low != 0 {
			d.fail("process %d.%d has a client key but no TTL", p.Replica, p.Epoch)
		}
	case version < 6:
		d.fail("process %d.%d is a client in version %d", p.Replica, p.Epoch, version)
	default:
		p.Key = d.src.nonzeroID128() // the random value that identifies the client
	}
}

// serviceCommand writes the fields of a lock-service command. OpenServiceSession opens a session, and
// OpenNumberedServiceSession opens one whose caller numbers its own requests. ForServiceSession wraps an operation to
// run for a session. See Command and Extras for the meaning of the fields.
func (w writer) serviceCommand(c *Command) {
	extras := c.Extras
	if c.Op != ForServiceSession {
		w.uint(c.Replica)
		w.id128(extras.Key)
		w.uint(c.TTL)
		w.string(c.Owner)
		w.uint(extras.CallID)
		return
	}
	w.session(extras.Target)
	w.uint(extras.CallID)
	w.uint(uint64(extras.Kind)) // the wrapped Op
	w.string(c.Name)
	w.uint(c.RequestSeq)
	w.uint(uint64(c.Mode))
	w.bool(c.Wait)
	w.uint(c.MaxWaiters)
	w.uint(extras.Permits)
	w.uint(extras.Total) // size of the semaphore, of which Permits are requested
	w.uint(extras.Delay)
	w.string(extras.Value)
}

func (r *reader) serviceCommand(c *Command) {
	extras := new(Extras)
	c.Extras = extras
	if c.Op != ForServiceSession {
		c.Replica, extras.Key, c.TTL = r.uint(), r.nonzeroID128(), r.uint()
		c.Owner, extras.CallID = r.text(MaxOwner, "owner"), r.uint()
		return
	}
	extras.Target, extras.CallID, extras.Kind = r.session(), r.uint(), r.uint8()
	c.Name = r.text(MaxName, "name")
	if r.err == nil && c.Name == "" && Op(extras.Kind) == AcquireWithOptions {
		r.fail("empty name")
	}
	c.RequestSeq, c.Mode, c.Wait, c.MaxWaiters = r.uint(), r.uint8(), r.bool(), r.uint()
	extras.Permits, extras.Total, extras.Delay = r.uint(), r.uint(), r.uint()
	extras.Value = r.text(MaxValue, "value")
}
