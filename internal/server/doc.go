// Package server serves Go clients. A client connects to a replica, or to the owner of a slot (shard) of the in-memory
// fast tier, over a stream of frames called a link.
//
// The server authorizes and proposes the client's log entries, sends it the effects (results of applied entries) that
// concern it, and answers its queries. The safety argument is in docs/design/clients.md.
package server
