package wire

import (
	"time"

	"github.com/quorumlock/quorumlock/fencing"
)

// An OnBehalf command names an operation in More.What. From feature level 10 on, they read these fields:
//
//	Take     Name and the terms; Hold is the claim's number if the session is numbered
//	Rejoin   as Take
//	Renew    Name and Hold of a wait, if any; More.Delay is a reprieve in milliseconds, if any
//	Release  Name and Hold
//	Cancel   Name and Hold; Limit is the number of the call that asked; Wait says that its wait is over, and not its caller gone
//	Close    nothing

// Rejoin is a Take that finds the session's claim and never makes one. It is no operation of its own: only OnBehalf names it.
const Rejoin Op = 128

// MaxLost is how many lost holds a hosted session may leave unreleased and still ask for locks.
const MaxLost = 1024

// Hosted is what a snapshot has of a hosted session beside its entry in the registry and its claims.
type Hosted struct {
	Client uint64
	Used   *Window    // nil unless the session is numbered
	Lost   []LostHold // in the order of their loss
	Lapses []Lapse    // in the order of their holds
}

// A LostHold was forced out, and its caller has not released it yet.
type LostHold struct {
	Name  string
	Hold  uint64
	Token fencing.Token
}

// A Lapse ends a claim of a hosted session unless a call renews the claim first. One without a claim is a reprieve: while
// it runs, the session does not expire.
type Lapse struct {
	Hold  uint64 // 0 for a reprieve
	Name  string
	Stamp uint64 // the renewal of the session that began it
	For   time.Duration

	Replica, Call uint64 // the latest call that asked for the claim
	Abandoned     bool   // its caller has gone
}

func (w writer) hostedSessions(all []Hosted) {
	w.array(len(all))
	for _, h := range all {
		w.array(4)
		w.uint(h.Client)
		w.window(h.Used)
		w.array(len(h.Lost))
		for _, l := range h.Lost {
			w.array(3)
			w.string(l.Name)
			w.uint(l.Hold)
			w.uint(uint64(l.Token))
		}
		w.array(len(h.Lapses))
		for _, l := range h.Lapses {
			w.array(7)
			w.uint(l.Hold)
			w.string(l.Name)
			w.uint(l.Stamp)
			w.duration(l.For)
			w.uint(l.Replica)
			w.uint(l.Call)
			w.bool(l.Abandoned)
		}
	}
}

func (r *reader) hostedSessions() (all []Hosted) {
	n := r.arrayLen(1<<30, "hosted sessions")
	for i := 0; i < n && r.err == nil; i++ {
		r.array(4, "hosted session")
		h := Hosted{Client: r.uint(), Used: r.window(), Lost: r.lostHolds(), Lapses: r.lapses()}
		if r.err == nil && i > 0 && h.Client <= all[i-1].Client {
			r.fail("hosted session %d out of order", h.Client)
		}
		all = append(all, h)
	}
	return all
}

func (r *reader) lostHolds() (all []LostHold) {
	n := r.arrayLen(1<<30, "lost holds")
	for i := 0; i < n && r.err == nil; i++ {
		r.array(3, "lost hold")
		all = append(all, LostHold{Name: r.name(), Hold: r.uint(), Token: fencing.Token(r.uint())})
	}
	return all
}

func (r *reader) lapses() (all []Lapse) {
	n := r.arrayLen(1<<30, "lapses")
	for i := 0; i < n && r.err == nil; i++ {
		r.array(7, "lapse")
		l := Lapse{Hold: r.uint(), Name: r.text(MaxName, "name"), Stamp: r.uint(), For: r.term(), Replica: r.uint(), Call: r.uint(), Abandoned: r.bool()}
		if r.err == nil && i > 0 && l.Hold <= all[i-1].Hold {
			r.fail("lapse of claim %d out of order", l.Hold)
		}
		all = append(all, l)
	}
	return all
}
