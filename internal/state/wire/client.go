package wire

import "github.com/quorumlock/quorumlock/sessions"

// ServiceClientEpoch is the epoch of every client of the lock service, which serves clients in other languages. The replicas
// propose commands on behalf of such a client. A client that proposes its own commands has epoch 1.
const ServiceClientEpoch = 2

// IsClient reports whether p, which may be nil, was enrolled as a client (a process without a replica). The number
// alone is not enough: a replica that predates clients may have an ID in the client range.
func IsClient(p *sessions.Process) bool { return p != nil && p.TTL > 0 }

// IsServiceSession reports whether id has the form of a lock-service session's ID. The result is meaningful only if
// IsClient is true for the session's process.
func IsServiceSession(id sessions.ID) bool {
	return sessions.IsClient(id.Replica) && id.Epoch == ServiceClientEpoch
}

// Clients tracks the allocation of client numbers. A number is never reused.
type Clients struct {
	Last           uint64 // last number assigned, or 0
	HighestRemoved uint64 // highest number of any client that was removed from the registry
}

// Next returns the number of a new client.
func (c Clients) Next() uint64 { return max(c.Last+1, sessions.FirstClient) }

// LastClient returns the highest client number allowed at a feature level. Releases below level 8 treat numbers from
// 2^33 up as replica IDs.
func LastClient(level byte) uint64 {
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
	if IsClient(p) {
		return clientFields
	}
	return replicaFields
}

// client reads the fields that only a client has. Release cee3eef also wrote them, as zeros and at any level, for a
// replica with an ID in the client range.
func (r *reader) client(p *sessions.Process, version byte) {
	p.TTL = r.ttl()
	switch {
	case p.TTL == 0 && p.Epoch >= ServiceClientEpoch: // release cee3eef dropped that replica's commands in ServiceClientEpoch
		r.fail("release cee3eef wrote this snapshot and may have left out the locks of replica %d, whose id is 2^32 or more: "+
			"see Upgrade in docs/OPERATIONS.md", p.Replica)
	case p.TTL == 0:
		if high, low := r.uint(), r.uint(); high != 0 || low != 0 {
			r.fail("process %d.%d has a key and no TTL", p.Replica, p.Epoch)
		}
	case version < 6:
		r.fail("process %d.%d is a client in version %d", p.Replica, p.Epoch, version)
	default:
		p.Key = r.key()
	}
}

// serviceCommand writes the fields of an OpenService, OpenServiceNumbered or ForServiceSession command.
func (w writer) serviceCommand(c *Command) {
	extras := c.Extras
	if c.Op != ForServiceSession {
		w.uint(c.Replica)
		w.key(extras.Key)
		w.uint(c.TTL)
		w.string(c.Owner)
		w.uint(extras.Call)
		return
	}
	w.session(extras.Target)
	w.uint(extras.Call)
	w.uint(uint64(extras.Kind))
	w.string(c.Name)
	w.uint(c.RequestSeq)
	w.uint(uint64(c.Mode))
	w.bool(c.Wait)
	w.uint(c.MaxWaiters)
	w.uint(extras.Permits)
	w.uint(extras.Total)
	w.uint(extras.Delay)
	w.string(extras.Value)
}

func (r *reader) serviceCommand(c *Command) {
	extras := new(Extras)
	c.Extras = extras
	if c.Op != ForServiceSession {
		c.Replica, extras.Key, c.TTL = r.uint(), r.key(), r.uint()
		c.Owner, extras.Call = r.text(MaxOwner, "owner"), r.uint()
		return
	}
	extras.Target, extras.Call, extras.Kind = r.session(), r.uint(), r.uint8()
	c.Name = r.text(MaxName, "name")
	if r.err == nil && c.Name == "" && Op(extras.Kind) == AcquireWithOptions {
		r.fail("empty name")
	}
	c.RequestSeq, c.Mode, c.Wait, c.MaxWaiters = r.uint(), r.uint8(), r.bool(), r.uint()
	extras.Permits, extras.Total, extras.Delay = r.uint(), r.uint(), r.uint()
	extras.Value = r.text(MaxValue, "value")
}
