package peer

import "time"

// A FaultInjector sits between a Transport and its connections, on the sending side. Tests supply one to drop, delay and
// duplicate messages. Production has none. Its methods are called concurrently.
type FaultInjector interface {
	// Dial returns an error if a connection between two replicas must fail.
	Dial(from, to uint64) error
	// Send calls write for each copy of a message that is delivered, now or later. It must not keep payload.
	Send(from, to uint64, payload []byte, write func([]byte) error) error
	// SendStream returns an error if the next part of a stream is lost.
	SendStream(from, to uint64) error
	// Shorten may reduce a long delay that would dominate a test's running time: the backoff after a peer's rejection,
	// or the wait for other replicas during a bootstrap.
	Shorten(wait time.Duration) time.Duration
}

// injectedDialError returns the fault injector's error for a connection to a replica, if there is an injector.
func (t *Transport) injectedDialError(replica uint64) error {
	if t.cfg.Faults == nil {
		return nil
	}
	return t.cfg.Faults.Dial(t.cfg.Self.Replica, replica)
}
