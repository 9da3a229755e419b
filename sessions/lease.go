package sessions

import "time"

// A session's TTL is the guarantee to users: the locks of a crashed process become free within it. Two shorter
// durations derive from it: the leader's lease (Lease) and the holder's local lease (Trust).
//
//	0                          Trust    Lease    TTL
//	|--- the holder may act ---|--------|--------|
//	                                    the leader may end the session
//
// The margin between Lease and TTL covers a leader that fails together with the holder: the election takes time, and
// the new leader then starts a full Lease. The margin between Trust and Lease covers clock drift: the holder still
// stops first if its clock runs up to one eighth slower than the leader's.

// Lease returns the leader's lease, 80% of ttl: how long the leader waits after a session's last renewal before it ends
// the session.
func Lease(ttl time.Duration) time.Duration { return ttl - ttl/5 }

// Trust returns the local lease, 70% of ttl: how long a holder may rely on its session, counted from before it sent the
// last acknowledged renewal.
func Trust(ttl time.Duration) time.Duration { return ttl - 3*(ttl/10) }

// RenewEvery returns the renewal interval of a process whose shortest session TTL is ttl. The interval is short enough
// to tolerate one lost renewal.
func RenewEvery(ttl time.Duration) time.Duration { return ttl / 4 }
