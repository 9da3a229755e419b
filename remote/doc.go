// Package remote provides locks to processes that are not replicas: an autoscaled service, a batch job, or any other
// process that does not store the Raft log. It is a separate module, with its own "go get".
//
// Connect returns a *quorumlock.Node. Its methods, holds and sessions are the same as a replica's and have the same
// guarantees, so everything built on a node works with it: package election, the adapters, fencing and tracing.
// Operations that require a replica return quorumlock.ErrNotReplica. These are the Admin calls that change members or
// leaders, write a backup, or end the holds and sessions of other processes.
//
//	node, err := remote.Connect(ctx, remote.Options{Replicas: []string{"http://10.0.0.1:7100", "http://10.0.0.2:7100"}})
//	hold, err := node.Acquire(ctx, "invoice/4711")
//
// Each replica serves clients through a handler on the application's own HTTP server:
//
//	server := &http.Server{Addr: ":7100", Handler: remote.NewHandler(node, remote.HandlerOptions{}), Protocols: remote.Protocols()}
//
// Clients on other machines need a certificate that the server verifies, or HandlerOptions.Authorize.
//
// A client has a link (a long-lived connection) to one replica at a time. If the link breaks, the client reconnects to
// another replica and keeps its holds, its pending acquires and their queue positions. See [the design of clients].
//
// A restarted client process can also take over the holds of its predecessor: see Options.IdentityFile.
//
// [the design of clients]: https://github.com/quorumlock/quorumlock/blob/main/docs/design/clients.md
package remote
