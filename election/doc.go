// Package election runs a function in at most one process, and fails over to another when that one dies. [Run] is for
// a function that runs all the time, and [Cron] for one that runs on a schedule. [Spread] runs a function for each of many
// keys, and divides the keys among the processes. Package router takes HTTP requests to the process of a key or a singleton.
//
//	err := election.Run(ctx, node, "exporter", func(ctx context.Context, term *election.Term) error {
//		return export(ctx, term.Token()) // until ctx ends
//	})
//
// If the function returns an error or panics, Run logs that and tries again after a backoff.
//
// Every replica calls Run. One replica becomes the leader and runs its function. The others wait in arrival order, and
// the first of them takes over when the leader resigns, stops or dies. With PreferNewest, a leader that stops hands over
// to the newest instead, which suits rolling updates. Campaign is the lower-level form, for programs that manage terms
// themselves. Observe, LeaderOf and Candidates report the leader and the candidates.
//
// # Guarantees
//
// The leader holds a quorumlock lock, so a term has the guarantees of a hold. There is at most one leader. A term's
// context is canceled, based on the local clock, before another replica can lead, and every later term has a larger
// fencing token.
//
// A leader that stops cleanly hands over as soon as its function has returned. A leader that dies is normally replaced
// within the session's TTL, which is 10 s by default. These conditions apply:
//
//   - A quorum of the voters must survive. Without a quorum, no candidate takes over until the voters return or a new
//     cluster starts.
//   - With quorumlock.Options.Discover and two instances, only one instance votes. If its machine dies, the other
//     instance has no quorum and cannot lead. So run at least three instances, on separate machines.
//   - A new Raft leader restarts every lease. If the dead process was also the Raft leader, or the Raft leader changes
//     during the wait, the failover can take longer than the TTL.
//
// # Limitations
//
// Canceling the context does not stop the function. Run releases the lock only after the function has returned, so
// while the session is alive, no other replica leads alongside a function that is slow to return. If the session is
// lost through a partition or a pause, the lock goes to the next candidate even if the function is still running. If
// it still runs 10 s later, app.Live fails, so that Kubernetes restarts the process. A suspended process cannot check its
// context at all. quorumlock's ForceRelease and ForceClose end a term without the leader's consent, and the leader may
// learn of it only after the next grant.
//
// In all these cases the fencing token protects a store: send it with every write, and have the store reject any token
// older than the newest it has seen. See package fencing.
package election
