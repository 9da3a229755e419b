package wire

import (
	"time"

	"github.com/quorumlock/quorumlock/fencing"
)

// The lock service serves clients in other languages, which do not run this library. Replicas act for their sessions
// with ForServiceSession commands, which carry the operation in Extras.Kind. A session is numbered if its caller
// chooses the number of each claim (lock request). From format version 10 on, the operations use the following fields,
// some for a purpose that their names do not suggest:
//
//	AcquireWithOptions  Name and the options; RequestSeq is the claim number if the session is numbered
//	Rejoin              same as AcquireWithOptions
//	Renew               Name and RequestSeq of a wait, if any
//	                    Extras.Delay, if set, extends the session: it must not expire for that many milliseconds
//	Release             Name and RequestSeq
//	Cancel              Name and RequestSeq
//	                    MaxWaiters holds the call number, which identifies the canceled RPC within its replica
//	                    Wait holds the reason: true for a timeout, false for a disconnect
//	Close               none

// Rejoin attaches a retried call to the session's existing claim. Unlike AcquireWithOptions, it never creates a claim.
// It is valid only inside ForServiceSession.
const Rejoin Op = 128

// MaxLost is the number of lost, unreleased holds at which a lock-service session can no longer request locks.
const MaxLost = 1024

// ServiceSession is the snapshot state that only a lock-service session has. Its TTL, owner and claims are stored
// elsewhere in the snapshot, like those of any session.
type ServiceSession struct {
	Client   uint64         // client number
	Used     *ReplayWindow  // claim numbers already used; nil unless the session is numbered
	Lost     []LostHold     // in the order in which they were lost
	Timeouts []ClaimTimeout // sorted by RequestSeq
}

// A LostHold is a hold that was revoked and that its caller has not released yet.
type LostHold struct {
	Name       string // lock name
	RequestSeq uint64 // claim number
	Token      fencing.Token
}

// A ClaimTimeout is a timer of a lock-service session. Normally it ends a claim, unless a call renews the claim first.
// The timer with RequestSeq 0 is a special case: it extends the session, which cannot expire until that timer has
// elapsed.
//
// A call that renews a claim restarts the timer and also renews the session's lease. The restarted timer therefore has
// a higher Renewal, which tells it from the old timer.
type ClaimTimeout struct {
	RequestSeq uint64 // claim number; 0 for a session extension
	Name       string
	Renewal    uint64 // the session's count of lease renewals when the timer started
	Duration   time.Duration

	Replica, Call uint64 // replica ID and call number of the latest call that requested the claim
	Abandoned     bool   // the caller has disconnected
}

func (e encoder) serviceSessions(all []ServiceSession) {
	e.array(len(all))
	for _, s := range all {
		e.array(4)
		e.uint(s.Client)
		e.replayWindow(s.Used)
		e.array(len(s.Lost))
		for _, x := range s.Lost {
			e.record(x.Name, x.RequestSeq, uint64(x.Token))
		}
		e.array(len(s.Timeouts))
		for _, x := range s.Timeouts {
			e.record(x.RequestSeq, x.Name, x.Renewal, millis(x.Duration), x.Replica, x.Call, x.Abandoned)
		}
	}
}

func (d decoder) serviceSessions() []ServiceSession {
	return decodeList(d, maxListLen, 4, "service session", func(prev *ServiceSession) ServiceSession {
		s := ServiceSession{Client: d.uint(), Used: d.replayWindow(), Lost: d.lostHolds(), Timeouts: d.claimTimeouts()}
		if prev != nil && s.Client <= prev.Client {
			d.fail("service session %d out of order", s.Client)
		}
		return s
	})
}

func (d decoder) lostHolds() []LostHold {
	return decodeList(d, maxListLen, 3, "lost hold", func(*LostHold) LostHold {
		return LostHold{Name: d.src.name(), RequestSeq: d.uint(), Token: fencing.Token(d.uint())}
	})
}

func (d decoder) claimTimeouts() []ClaimTimeout {
	return decodeList(d, maxListLen, 7, "claim timeout", func(prev *ClaimTimeout) ClaimTimeout {
		t := ClaimTimeout{RequestSeq: d.uint(), Name: d.text(MaxName, "name"), Renewal: d.uint(), Duration: d.src.duration(),
			Replica: d.uint(), Call: d.uint(), Abandoned: d.bool()}
		if prev != nil && t.RequestSeq <= prev.RequestSeq {
			d.fail("timeout of claim %d out of order", t.RequestSeq)
		}
		return t
	})
}
