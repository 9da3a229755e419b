// Package sessions tracks which sessions are alive.
//
// The package never reads a clock: callers pass the time as an argument.
//
//   - Registry is the replicated state: the processes, their sessions, and the last batch of commands applied for
//     each process. It is identical on all replicas after the same log entry.
//   - Monitor is local to the leader: it finds the sessions that have not been renewed for a whole lease.
//   - Three functions derive durations from a session's TTL. Lease is how long the leader waits for a renewal before it
//     ends the session. Trust is the shorter time for which the holder may trust its session, so that it stops before
//     the leader grants its lock to another. RenewEvery is the renewal interval.
//
// The holder counts Trust from before it sent the renewal, and the leader counts Lease from after it applied the
// renewal. This follows Gray and Cheriton, "Leases: an efficient fault-tolerant mechanism for distributed file cache
// consistency" (SOSP 1989).
package sessions
