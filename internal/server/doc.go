// Package server serves Go clients. A client connects to a replica, or to the owner of a slot of the fast tier, over a
// stream of frames called a link.
//
// The server authorizes and proposes the client's log entries, sends it the effects that concern it, and answers its
// queries. The argument is in docs/design/clients.md.
package server
