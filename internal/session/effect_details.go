package session

import (
	"github.com/quorumlock/quorumlock/internal/state/machine"
	"github.com/quorumlock/quorumlock/queue"
)

// An effectDetails supplies the details that an effect (a result of applying a log entry) does not carry. A replica
// reads them from its state machine, and a client finds them in the notice, the message in which a replica reports the
// effect.
type effectDetails interface {
	// heldError returns the error of a request that was rejected because name is held.
	heldError(req *lockRequest, name string) error
	// lockMode returns the mode in which name is in use, and the total number of permits of a counted lock (semaphore).
	lockMode(name string) (mode queue.Mode, limit int, ok bool)
	// permits returns the permit indexes of a granted request for a counted lock.
	permits(req *lockRequest) []int
}

// A machineDetails is the effectDetails of a group's state machine. The caller must hold the state machine's lock.
type machineDetails struct{ machine *machine.Machine }

// heldError returns an error that describes the lock's current holders.
func (s machineDetails) heldError(req *lockRequest, name string) error {
	ownClaim := s.machine.ViewLocked().Claim(req.session.id, req.name, req.seq) // req's place in the lock's queue, or nil if it has none
	return s.machine.RejectionLocked(ownClaim, name)
}

func (s machineDetails) lockMode(name string) (mode queue.Mode, limit int, ok bool) {
	l := s.machine.ViewLocked().Queue(name)
	if l == nil {
		return 0, 0, false
	}
	return machine.ModeOf(l), int(l.Limit()), true
}

func (s machineDetails) permits(req *lockRequest) []int {
	permits, _ := machine.PermitsAndValue(s.machine.ViewLocked(), req.session.id, req.name, req.seq)
	return permits
}
