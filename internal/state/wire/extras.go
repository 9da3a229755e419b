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
	MaxDuration = 366 * 24 * time.Hour

	// LingerBlock is the number of fencing tokens that the process of a lingering (cached) hold may use, including the
	// granted token.
	LingerBlock = 4096
	// MaxReserve is the maximum number of tokens that one Reserve command takes.
	MaxReserve = 1 << 20
)

// extras writes the fields of the operations added since version 2.
func (w writer) extras(c *Command) {
	m := c.Extras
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
		w.uint(m.Total)
		w.uint(m.Call)
	case Revoke:
		w.string(c.Name)
		w.uint(uint64(m.Token))
		w.audit(m)
	case Evict:
		w.session(m.Target)
		w.audit(m)
	case RequestYield:
		w.string(c.Name)
		w.audit(m)
	case FireTimer:
		w.session(m.Target)
		w.uint(c.RequestSeq)
		w.uint(uint64(m.Kind))
	case Publish:
		w.holdID(c)
		w.uint(m.Call)
		w.string(m.Value)
	case HandOver:
		w.holdID(c)
		w.uint(m.Call)
		w.session(m.Target)
	case ClaimTick:
		w.string(c.Name)
		w.int(m.Tick)
		w.uint(m.Call)
	case ForgetJob:
		w.string(c.Name)
		w.uint(m.Call)
	case Restore:
		w.restorePart(m.Part)
	case BindDisk:
		w.uint(c.Replica)
		w.key(m.Key)
	case WriteBack:
		w.holdID(c)
		w.uint(uint64(m.Token))
		w.bool(m.Idle)
	case Advance:
		w.uint(uint64(m.Token))
		w.uint(m.Call)
	case Reserve:
		w.uint(m.Total)
		w.uint(m.Call)
	case Identify:
		w.identity(*m.Identity)
	case Bind:
		w.session(m.Target)
	}
}

func (w writer) take(c *Command, m *Extras) {
	w.uint(c.Session)
	w.uint(c.RequestSeq)
	w.array(len(m.Names))
	for _, name := range m.Names {
		w.string(name)
	}
	w.uint(uint64(c.Mode))
	w.bool(c.Wait)
	w.uint(c.Limit)
	w.uint(m.MaxWaits)
	w.uint(m.Permits)
	w.uint(m.Total)
	w.uint(m.MaxHold)
	w.uint(m.MinHold)
	w.uint(m.Delay)
	w.string(m.Value)
}

// holdID writes the fields that identify a hold within its process.
func (w writer) holdID(c *Command) {
	w.uint(c.Session)
	w.uint(c.RequestSeq)
	w.uint(uint64(c.Lock))
}

func (w writer) session(id sessions.ID) {
	w.uint(id.Replica)
	w.uint(id.Epoch)
	w.uint(id.Seq)
}

// audit writes the call number, the operator and the reason of an administrative command.
func (w writer) audit(m *Extras) {
	w.uint(m.Call)
	w.string(m.By)
	w.string(m.Reason)
}

// extras reads the fields that writer.extras wrote.
func (r *reader) extras(c *Command) {
	m := new(Extras)
	c.Extras = m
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
		m.Total, m.Call = r.uint(), r.uint()
	case Revoke:
		c.Name = r.name()
		m.Token = fencing.Token(r.uint())
		r.audit(m)
	case Evict:
		m.Target = r.session()
		r.audit(m)
	case RequestYield:
		c.Name = r.name()
		r.audit(m)
	case FireTimer:
		m.Target = r.session()
		c.RequestSeq = r.uint()
		m.Kind = r.uint8()
	case Publish:
		r.holdID(c)
		m.Call, m.Value = r.uint(), r.text(MaxValue, "value")
	case HandOver:
		r.holdID(c)
		m.Call, m.Target = r.uint(), r.session()
	case ClaimTick:
		c.Name = r.name()
		m.Tick, m.Call = r.int(), r.uint()
	case ForgetJob:
		c.Name = r.name()
		m.Call = r.uint()
	case Restore:
		m.Part = r.restorePart()
	case BindDisk:
		c.Replica, m.Key = r.uint(), r.key()
		if r.err == nil && c.Replica == 0 {
			r.fail("pair of replica 0")
		}
	case WriteBack:
		r.holdID(c)
		m.Token, m.Idle = fencing.Token(r.uint()), r.bool()
	case Advance:
		m.Token, m.Call = fencing.Token(r.uint()), r.uint()
	case Reserve:
		m.Total, m.Call = r.uint(), r.uint()
	case Identify:
		m.Identity = new(r.identity())
	case Bind:
		m.Target = r.session()
	}
}

func (r *reader) take(c *Command, m *Extras) {
	c.Session, c.RequestSeq = r.uint(), r.uint()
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
	m.Permits, m.Total = r.uint(), r.uint()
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
	c.Session, c.RequestSeq, c.Lock = r.uint(), r.uint(), r.uint32()
}

func (r *reader) session() sessions.ID {
	return sessions.ID{Replica: r.uint(), Epoch: r.uint(), Seq: r.uint()}
}

func (r *reader) audit(m *Extras) {
	m.Call = r.uint()
	m.By = r.text(MaxOwner, "by")
	m.Reason = r.text(MaxReason, "reason")
}
