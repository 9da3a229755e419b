package quorumlock

// Retryable reports whether the call that returned err may succeed if it is repeated with
// the same arguments, on the same node. It is for loops that retry an acquire, a claim of a
// tick or a change of the members.
//
// It returns true for
//
//   - passing conditions: ErrNoQuorum, ErrBusy, ErrQuota, ErrHeld, ErrQueueFull,
//     ErrTransfer, ErrReplicaAlive, ErrMajority, ErrUnfinished and ErrTickAhead. A
//     *QuotaError says how long to wait;
//   - a lost hold or session: ErrLost, ErrMaxHold, ErrRevoked, ErrSessionExpired and
//     ErrSessionClosed. Node's own methods continue on a new session, but a *Session that
//     has ended stays ended;
//   - a passed deadline: retry with a ctx that has a later one.
//
// It returns false for everything else: nil, a closed or removed node, although that ends
// sessions too, a canceled ctx, an error of the caller's own function, and mistakes such as
// a name that the program uses in two modes (ErrMode), too many jobs (ErrTooManyJobs) or an
// unusable directory.
//
// After an error that matches ErrNoQuorum or a ctx error it is unknown whether the call
// took effect: see ErrNoQuorum. Wait between retries, with jitter.
func Retryable(err error) bool { return retryable(err) }
