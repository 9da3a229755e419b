// Package router takes each HTTP request to the process that runs its key of an election.Spread, or its election.Run. Every
// process mounts the same handler, so a load balancer may send a request to any of them.
//
//	routes, err := router.New(node, ":8080") // where this process serves mux
//	tenantOf := func(r *http.Request) string { return r.PathValue("tenant") }
//	mux.Handle("POST /hooks/{tenant}", routes.ByKey("tenant/", tenantOf, hooks))
//
// The handler gets the term from [Term], and should fence its writes with the term's token.
//
// # Guarantees
//
// A request is handled only during a term, and at most once. Its context is canceled when the term ends, and the lock is
// released only after the handler has returned.
//
// Before a key moves or its process stops, the requests in progress get 8 s to finish. New requests wait for the next term.
// WebSockets and server-sent events do not delay the move: they end with the term, and their clients must reconnect.
//
// # Responses of the router
//
//   - 404: the key is not in the list.
//   - 503 with Retry-After: the request was not handled. The function backs off after a failure, or no process has taken the
//     request within 30 s.
//   - 502: the request may have been handled, but its process has died or was cut off.
package router
