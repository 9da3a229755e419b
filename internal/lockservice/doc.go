// Package lockservice manages sessions and locks for processes that do not run this library, such as the Python and
// JavaScript clients. Package remote serves it over HTTP and gRPC.
//
// A replica tracks the quota usage of these sessions, and keeps no other state about them. Each call reads the results
// of earlier calls from the state machine, whichever replica served them. See docs/design/clients.md for the reasoning.
package lockservice
