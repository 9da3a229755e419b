package sessions

import "time"

// A session's TTL is the guarantee to users: the locks of a crashed process become free within it. Two shorter
// durations derive from it. Lease is how long the leader keeps a session without a renewal. Trust is how long the
// holder may trust that its session is alive.
//
//	0                          Trust    Lease    TTL
//	|--- the holder may act ---|--------|--------|
//	                                    the leader may end the session
//
// The margin between Lease and TTL covers a leader that fails together with the holder: the election takes time, and
// the new leader then starts a full Lease. The margin between Trust and Lease covers clock drift: the holder still
// stops first if its clock runs up to one eighth slower than the leader's.

// Lease returns 80% of ttl: how long the leader waits after a session's last renewal before it ends the session.
func Lease(ttl time.Duration) time.Duration { return ttl - ttl/5 }

// Trust returns 70% of ttl: how long a holder may trust its session, counted from before it sent the last acknowledged
// renewal. Other packages call this the local lease, as opposed to the leader's Lease.
func Trust(ttl time.Duration) time.Duration { return ttl - 3*(ttl/10) }

// RenewEvery returns the renewal interval of a process whose shortest session TTL is ttl. The interval is short enough
// to tolerate one lost renewal.
func RenewEvery(ttl time.Duration) time.Duration { return ttl / 4 }
