// Package lockservice keeps sessions and locks for processes that do not run this library, such as the clients in Python
// and JavaScript. Package remote serves it over HTTP and gRPC.
//
// A replica counts what these sessions use, and keeps nothing else about them. Each call finds in the state machine what
// earlier calls have left, whichever replica served them. The argument is in docs/design/clients.md.
package lockservice
