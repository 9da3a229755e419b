// Package forward carries calls from an instance (a node with Options.Discover) to the replica that another instance
// hosts. It has both ends of two protocols, which different releases speak with each other:
//
//   - An administrative call goes to the leader, once, on a stream of its own. See [Endpoint.CallLeader]. Package node
//     defines these calls and carries them out.
//   - A call of the lock service goes to any voter, on a stream that concurrent calls share. A [ServiceForwarder] chooses
//     the voter, and repeats the call if its [Retry] allows that. At the voter, a [LockService] carries the call out.
//
// The package decides nothing about clusters. It sees its instance through a [Router] and a [Host], which package
// discovery implements.
//
// # Checks
//
// These checks keep a caller of the lock service from getting a lease of a cluster that has been replaced:
//
//   - A stream names one cluster. A voter accepts the stream only if its replica belongs to that cluster.
//   - The stream ends when the sender gives the cluster up, or when the replica stops.
//   - Before each call, the voter checks that it may serve, and that its replica is serving and has a quorum.
//   - After a call, the voter withholds the lease if it may no longer serve. Direct calls need this check too, so it is
//     part of the service that LockService.Hosting returns.
//
// # Lock order
//
// ServiceForwarder.mu comes first. It is held during calls of the Router, which take the mutex of discovery.Instance, and
// during Env.Go, which takes Env.Mu. No mutex is taken while serviceStream.mu is held. Neither mutex of this package is
// held during a dial, a write or a call of the replica.
package forward
