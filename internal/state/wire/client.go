package wire

import "github.com/quorumlock/quorumlock/sessions"

// HostedEpoch is the incarnation of a client for which replicas speak. One that speaks for itself has 1.
const HostedEpoch = 2

// IsClient reports whether p, which may be nil, was enrolled as a client. Its number does not tell:
// a replica that is older than clients may have an id in their range.
func IsClient(p *sessions.Process) bool { return p != nil && p.TTL > 0 }

// IsHosted reports whether a client's session is one for which replicas speak. See IsClient for whether it is a client's.
func IsHosted(id sessions.ID) bool { return sessions.IsClient(id.Replica) && id.Epoch == HostedEpoch }

// Clients are the numbers that were given. None is given twice.
type Clients struct {
	Last      uint64 // the number given last; 0 for none
	Forgotten uint64 // the highest number of a client that was forgotten
}

// Next returns the number of a new client.
func (c Clients) Next() uint64 { return max(c.Last+1, sessions.FirstClient) }

// LastClient returns the highest number that a client may have at a feature level. Versions that do not know level 8 take
// those from 2^33 for replicas.
func LastClient(level byte) uint64 {
	if level < 8 {
		return 1<<33 - 1
	}
	return sessions.LastClient
}

// The number of fields of a process in a snapshot.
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

// client reads the fields that only a client has. Release cee3eef also wrote them, as zeros and
// at any level, for a replica with an id in the range of clients.
func (r *reader) client(p *sessions.Process, version byte) {
	p.TTL = r.ttl()
	switch {
	case p.TTL == 0 && p.Epoch >= HostedEpoch: // cee3eef dropped that replica's commands in HostedEpoch
		r.fail("release cee3eef wrote this snapshot and may have left out the locks of replica %d, whose id is 2^32 or more: "+
			"see Upgrade in docs/OPERATIONS.md", p.Replica)
	case p.TTL == 0:
		if high, low := r.uint(), r.uint(); high != 0 || low != 0 {
			r.fail("process %d.%d has a key and no TTL", p.Replica, p.Epoch)
		}
	case version < 6:
		r.fail("process %d.%d is a client in version %d", p.Replica, p.Epoch, version)
	default:
		p.Key = r.storage()
	}
}

// hosted writes the operations of hosted sessions.
func (w writer) hosted(c *Command) {
	m := c.More
	if c.Op != OnBehalf {
		w.uint(c.Replica)
		w.storage(m.Storage)
		w.uint(c.TTL)
		w.string(c.Owner)
		w.uint(m.Call)
		return
	}
	w.session(m.Who)
	w.uint(m.Call)
	w.uint(uint64(m.What))
	w.string(c.Name)
	w.uint(c.Hold)
	w.uint(uint64(c.Mode))
	w.bool(c.Wait)
	w.uint(c.Limit)
	w.uint(m.Permits)
	w.uint(m.Of)
	w.uint(m.Delay)
	w.string(m.Value)
}

func (r *reader) hosted(c *Command) {
	m := new(More)
	c.More = m
	if c.Op != OnBehalf {
		c.Replica, m.Storage, c.TTL = r.uint(), r.storage(), r.uint()
		c.Owner, m.Call = r.text(MaxOwner, "owner"), r.uint()
		return
	}
	m.Who, m.Call, m.What = r.session(), r.uint(), r.uint8()
	c.Name = r.text(MaxName, "name")
	if r.err == nil && c.Name == "" && Op(m.What) == Take {
		r.fail("empty name")
	}
	c.Hold, c.Mode, c.Wait, c.Limit = r.uint(), r.uint8(), r.bool(), r.uint()
	m.Permits, m.Of, m.Delay = r.uint(), r.uint(), r.uint()
	m.Value = r.text(MaxValue, "value")
}
