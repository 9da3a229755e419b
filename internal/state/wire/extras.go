package wire

import (
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/sessions"
)

// Format limits added since version 2. The limits of version 1 are in wire.go.
const (
	// MaxNames is the maximum number of names in one lock request.
	MaxNames = 64
	// MaxPermits is the maximum number of permits of a counted lock.
	MaxPermits = 1 << 16
	// MaxReason is the maximum length of an operator's reason, in bytes.
	MaxReason = 256
	// MaxValue is the maximum length of the value that a hold publishes, in bytes.
	MaxValue = 1 << 10
	// MaxJobs is the maximum number of jobs whose last tick is recorded.
	MaxJobs = 1 << 16
	// MaxDuration is the maximum duration of a timer of a hold or a lock. Longer durations are clamped to it.
	MaxTerm = 366 * 24 * time.Hour

	// LingerBlock is the number of fencing tokens that the process of a lingering (cached) hold may use, including the
	// granted token.
	Block = 4096
	// MaxReserve is the maximum number of tokens that one Reserve command takes.
	MaxReserve = 1 << 20
)

// extras writes the fields of the operations added since version 2.
func (w writer) extras(c *Command) {
	m := c.More
	switch c.Op {
	case Take, Linger:
		w.take(c, m)
	case Start:
		w.holdID(c)
	case Downgrade:
		w.holdID(c)
		w.uint(m.Call)
	case Resize:
		w.string(c.Name)
		w.uint(m.Of)
		w.uint(m.Call)
	case Revoke:
		w.string(c.Name)
		w.uint(uint64(m.Token))
		w.audit(m)
	case Evict:
		w.session(m.Who)
		w.audit(m)
	case Ask:
		w.string(c.Name)
		w.audit(m)
	case Due:
		w.session(m.Who)
		w.uint(c.Hold)
		w.uint(uint64(m.What))
	case Publish:
		w.holdID(c)
		w.uint(m.Call)
		w.string(m.Value)
	case HandOver:
		w.holdID(c)
		w.uint(m.Call)
		w.session(m.Who)
	case Claim:
		w.string(c.Name)
		w.int(m.Tick)
		w.uint(m.Call)
	case Forget:
		w.string(c.Name)
		w.uint(m.Call)
	case Restore:
		w.restorePart(m.Part)
	case Pair:
		w.uint(c.Replica)
		w.key(m.Storage)
	case Settle:
		w.holdID(c)
		w.uint(uint64(m.Token))
		w.bool(m.Idle)
	case Advance:
		w.uint(uint64(m.Token))
		w.uint(m.Call)
	case Reserve:
		w.uint(m.Of)
		w.uint(m.Call)
	case Identify:
		w.identity(*m.Identity)
	case Bind:
		w.session(m.Who)
	}
}

func (w writer) take(c *Command, m *More) {
	w.uint(c.Session)
	w.uint(c.Hold)
	w.array(len(m.Names))
	for _, name := range m.Names {
		w.string(name)
	}
	w.uint(uint64(c.Mode))
	w.bool(c.Wait)
	w.uint(c.Limit)
	w.uint(m.MaxWaits)
	w.uint(m.Permits)
	w.uint(m.Of)
	w.uint(m.MaxHold)
	w.uint(m.MinHold)
	w.uint(m.Delay)
	w.string(m.Value)
}

// holdID writes the fields that identify a hold within its process.
func (w writer) holdID(c *Command) {
	w.uint(c.Session)
	w.uint(c.Hold)
	w.uint(uint64(c.Lock))
}

func (w writer) session(id sessions.ID) {
	w.uint(id.Replica)
	w.uint(id.Epoch)
	w.uint(id.Seq)
}

// audit writes the call number, the operator and the reason of an administrative command.
func (w writer) audit(m *More) {
	w.uint(m.Call)
	w.string(m.By)
	w.string(m.Reason)
}

// extras reads the fields that writer.extras wrote.
func (r *reader) extras(c *Command) {
	m := new(More)
	c.More = m
	switch c.Op {
	case Take, Linger:
		r.take(c, m)
	case Start:
		r.holdID(c)
	case Downgrade:
		r.holdID(c)
		m.Call = r.uint()
	case Resize:
		c.Name = r.name()
		m.Of, m.Call = r.uint(), r.uint()
	case Revoke:
		c.Name = r.name()
		m.Token = fencing.Token(r.uint())
		r.audit(m)
	case Evict:
		m.Who = r.session()
		r.audit(m)
	case Ask:
		c.Name = r.name()
		r.audit(m)
	case Due:
		m.Who = r.session()
		c.Hold = r.uint()
		m.What = r.uint8()
	case Publish:
		r.holdID(c)
		m.Call, m.Value = r.uint(), r.text(MaxValue, "value")
	case HandOver:
		r.holdID(c)
		m.Call, m.Who = r.uint(), r.session()
	case Claim:
		c.Name = r.name()
		m.Tick, m.Call = r.int(), r.uint()
	case Forget:
		c.Name = r.name()
		m.Call = r.uint()
	case Restore:
		m.Part = r.restorePart()
	case Pair:
		c.Replica, m.Storage = r.uint(), r.key()
		if r.err == nil && c.Replica == 0 {
			r.fail("pair of replica 0")
		}
	case Settle:
		r.holdID(c)
		m.Token, m.Idle = fencing.Token(r.uint()), r.bool()
	case Advance:
		m.Token, m.Call = fencing.Token(r.uint()), r.uint()
	case Reserve:
		m.Of, m.Call = r.uint(), r.uint()
	case Identify:
		m.Identity = new(r.identity())
	case Bind:
		m.Who = r.session()
	}
}

func (r *reader) take(c *Command, m *More) {
	c.Session, c.Hold = r.uint(), r.uint()
	n := r.arrayLen(MaxNames, "names")
	for i := 0; i < n && r.err == nil; i++ {
		name := r.name()
		if r.err == nil && i > 0 && name <= m.Names[i-1] {
			r.fail("names out of order at %q", name)
		}
		m.Names = append(m.Names, name)
	}
	if r.err == nil && n == 0 {
		r.fail("take without names")
	}
	c.Mode, c.Wait, c.Limit = r.uint8(), r.bool(), r.uint()
	m.MaxWaits = r.uint()
	m.Permits, m.Of = r.uint(), r.uint()
	m.MaxHold, m.MinHold, m.Delay = r.uint(), r.uint(), r.uint()
	m.Value = r.text(MaxValue, "value")
}

func (r *reader) name() string {
	name := r.text(MaxName, "name")
	if r.err == nil && name == "" {
		r.fail("empty name")
	}
	return name
}

func (r *reader) holdID(c *Command) {
	c.Session, c.Hold, c.Lock = r.uint(), r.uint(), r.uint32()
}

func (r *reader) session() sessions.ID {
	return sessions.ID{Replica: r.uint(), Epoch: r.uint(), Seq: r.uint()}
}

func (r *reader) audit(m *More) {
	m.Call = r.uint()
	m.By = r.text(MaxOwner, "by")
	m.Reason = r.text(MaxReason, "reason")
}
