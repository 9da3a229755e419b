// Package session manages the sessions, lock requests and holds of one process. It batches commands for the Raft log,
// matches their effects (the state machine's results) with the waiting callers, renews the sessions, and expires a
// session locally before the cluster can give its locks to another process.
//
// There are three managers, and each embeds the previous one:
//
//	Manager        for a process with a replica, which applies the log itself (manager.go)
//	RemoteManager  for a client, which learns its effects from a replica (remote_manager.go)
//	SlotManager    for a client of one slot of the fast tier (slot_manager.go)
//
// Locks of the strict tier are replicated through Raft. The lock names of the fast tier are partitioned into slots, each
// of which one replica serves from memory.
//
// A manager has one Group for each Raft group, and reaches the logs through a Backend. Package local implements the
// Backend of a replica, and package client that of a process without one.
//
// An acquire in the strict tier takes this path:
//
//	acquire.go       Session.Acquire validates the arguments and passes them through the node's Router to
//	                 Manager.Acquire, which creates a lockRequest and blocks.
//	proposer.go      The group's proposer packs the request into a batch with a sequence number.
//	send.go          A sender proposes the batch until it is applied.
//	effects.go       Group.HandleEffectLocked receives the Granted effect.
//	notices.go       A client instead receives the effect in a notice, a message from its replica.
//	lock_request.go  grantLocked records the fencing token and wakes the caller.
//	hold.go          The caller uses the Hold. Its release follows the same path.
//
// Meanwhile renewal.go keeps the session alive, and local_lease.go expires it if the renewals fail. When a snapshot
// replaces log entries, reconcile.go derives the missed effects from the state.
//
// clean_stop.go keeps the locks of running work through a shutdown, and time_for_work.go limits the wait for that work.
//
// During an overload, a LoadControl (load_control.go) holds back new work. No lease depends on it.
//
// Requests, sessions and batches change together under one mutex, Manager.Mu, so they share one package. Methods whose
// names end in Locked require that mutex.
package session
