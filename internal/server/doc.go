// Package server owns what a replica, or the owner of a slot of the fast tier, keeps for other processes: the
// links of Go clients, hosted sessions, and the access rules and bounds of both.
//
// It proposes the entries of clients, and tells each of them its effects. The argument is in
// docs/design/clients.md.
package server
