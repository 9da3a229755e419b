package session

import (
	"github.com/quorumlock/quorumlock/internal/state/machine"
	"github.com/quorumlock/quorumlock/queue"
)

// An effectSource supplies the details that an effect (a result of applying a log entry) does not carry. A replica
// reads them from its state machine, and a client finds them in the notice, the message in which a replica reports the
// effect.
type effectSource interface {
	// heldError returns the error of a request that was rejected because name is held.
	heldError(req *lockRequest, name string) error
	// lockMode returns the mode in which name is in use, and the total number of permits of a counted lock (semaphore).
	lockMode(name string) (mode queue.Mode, limit int, ok bool)
	// permits returns the permit indexes of a granted request for a counted lock.
	permits(req *lockRequest) []int
}

// A stateSource is the effectSource of a group's state machine. The caller must hold the state machine's lock.
type stateSource struct{ machine *machine.Machine }

// heldError returns an error that describes the lock's current holders.
func (s stateSource) heldError(req *lockRequest, name string) error {
	return s.machine.RejectionLocked(req.findStoredRequest(s.machine.ViewLocked()), name)
}

func (s stateSource) lockMode(name string) (mode queue.Mode, limit int, ok bool) {
	l := s.machine.ViewLocked().Queue(name)
	if l == nil {
		return 0, 0, false
	}
	return machine.ModeOf(l), int(l.Limit()), true
}

func (s stateSource) permits(req *lockRequest) []int {
	permits, _ := machine.PermitsAndValue(s.machine.ViewLocked(), req.session.id, req.name, req.seq)
	return permits
}
