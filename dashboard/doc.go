// Package dashboard shows a lock cluster in the browser: members, locks, wait queues,
// sessions and live changes.
//
//	mux.Handle("/quorumlock/", http.StripPrefix("/quorumlock", dashboard.New(node, dashboard.Options{})))
//
// The first page is for a person who is woken at night: health, members, charts of the last
// hour, the longest waits, the blocking sessions and recent events. The others show locks,
// searchable by name, owner or session and sorted by name, wait, age or queue length; one lock
// with its holders, tokens, wait queue and history; sessions; clients, which are processes
// without a replica; leaders of elections; jobs; the busiest locks; and live events. To try it:
//
//	go run ./examples/dashboard # then open http://127.0.0.1:7680/quorumlock/
//
// Each page says as of when it is, and renews itself where it stands. If no answer comes, it
// says so. The pages work without JavaScript, on a phone, in light and dark. Each is also
// available as JSON: append .json to its path, or accept application/json and no HTML. All
// links are relative, so you can mount the handler under any path.
//
// # Who may read
//
// The handler does not authenticate readers. It shows the names of locks and owners to any
// client that reaches it. Wrap it in the application's own authentication, or listen on a
// port that only operators reach.
//
// A request must name a host of this server: an IP address, localhost, the host of a voting
// replica, or one of Options.AllowedHosts. This prevents DNS rebinding: another site could
// let its own name resolve to this server's address, and its scripts could then do whatever
// the browser's user may. If clients use another name, such as that of a load balancer or a
// Kubernetes Service, add it to AllowedHosts.
//
// A client must send the body of a request within 10 s. One client can have at most a
// quarter of the live pages (Options.MaxWatchers).
//
// # Who may change
//
// Clients can only perform actions that Options.Authorize allows, and none if it is nil. It
// is called before each forced release, closed session, yield request, transfer of
// leadership, forgotten job and backup. With Options.ChangeMembers or MaxHolds it is also
// called before each change of the members or lock for a client. A request from another
// site is refused: by net/http's CrossOriginProtection, and for forms by a token that must
// equal a cookie which browsers send to this site alone (SameSite=Strict). Both hold when
// several replicas serve the page behind one balancer, since they keep nothing. A request
// of type application/json needs no token: a browser sends one to another site only if that
// site agrees, which this one never does.
//
// # Holding a lock for a client
//
// With Options.MaxHolds, a client outside the process, such as "quorumlock run", can hold a
// lock for as long as its request to "hold" lasts. The same checks apply. Proxies must
// forward the request unbuffered, in both directions at once. Package api documents the
// protocol, and docs/design/clients.md says why it is safe.
//
// # What it costs
//
// Every replica can serve the dashboard. The page of one lock costs one linearizable read.
// The pages of locks, elections and a session scan all locks, and so does the first page while
// requests wait. At most two such scans run at once, and none delays the log. A page that takes
// long is renewed less often. Each open page of live changes is one reader of Node.Watch.
//
// From New until the node is closed, the handler remembers the last hour: it looks at
// Node.Status every 5 s, and reads Node.Watch while there are at most 100,000 locks and 2,000
// changes a second. It needs some 10 MB, and a client (package remote) remembers nothing.
//
// The latency chart shows the median and the 99th percentile of Stats.Waits in each interval:
// the time from call to grant, including queueing, of this process's acquires in the strict
// tier, except regrants of lingering locks. Both are estimates from power-of-two buckets, within
// a factor of two. An interval without grants is a gap. New calls Node.Stats for it, which
// starts the counting.
package dashboard
