// Package dashboard shows a lock cluster in the browser: members, locks, wait queues,
// sessions and live changes.
//
//	mux.Handle("/quorumlock/", http.StripPrefix("/quorumlock", dashboard.New(node, dashboard.Options{})))
//
// The first page is an overview for the operator on call. It begins with the keys, singletons and jobs that fail in any
// process, and with the health and its next step. It then shows where each singleton runs, the keys of each spread, the
// members, charts of the last hour, the longest waits and recent events. The other pages show:
//
//   - all keys and singletons that fail, and the state of each one
//   - jobs, with their lost runs and their next run
//   - the application's leader elections, which are built on locks
//   - locks, searchable by name, owner or session, and each with its holders, tokens, wait queue and history
//   - sessions, and the processes that lock without running a replica
//   - the busiest locks, and lock events as they happen
//
// To try it:
//
//	go run ./examples/dashboard # then open http://127.0.0.1:7680/quorumlock/
//
// Each page shows when it was rendered and refreshes itself in place every 4 s. After 10 s without an answer, it
// says that it is stale.
// The pages work without JavaScript, on a phone, and in light and dark themes. Each page is also available as
// JSON: append .json to its path, or accept application/json and no HTML. All links are relative, so you can mount the
// handler under any path.
//
// # Read access
//
// The pages show the names of locks and owners, and the last errors of singletons, keys and jobs. A caller on this machine may
// read them, and so may the user of kubectl port-forward. A caller on another machine or behind a proxy may read only if
// Options.Authorize allows the action [Read].
//
// The Host header of a request must be an IP address, localhost, the host of a voting replica, or one of
// Options.AllowedHosts. This prevents DNS rebinding, in which another site resolves its own name to this server's
// address so that its scripts act with the privileges of the browser's user. If callers use another name, such as that
// of a load balancer or a Kubernetes Service, add it to AllowedHosts.
//
// A caller must send the body of a request within 10 s. Each open Live page uses one event stream. Options.MaxWatchers
// limits their total number, and one caller can have at most a quarter of them.
//
// # Actions
//
// Callers can only perform actions that Options.Authorize allows, and none if it is nil. It is called before each
// forced release, forced session close, request that a holder release its lock, leadership transfer, retry, run of a job,
// deletion of a job's record, and backup. The node's logger gets a warning with the user and the reason of each.
//
// Two further actions must also be enabled, and are then authorized in the same way.
// Options.ChangeMembers enables membership changes. A positive Options.MaxHolds enables holding a lock for a
// caller, as described below.
//
// Cross-site requests are rejected by net/http's CrossOriginProtection. Forms must also carry a CSRF token that equals
// a SameSite=Strict cookie. Both checks are stateless, so they work when several replicas serve the page behind one
// load balancer. A request of type application/json needs no token: a browser sends one cross-site only after a CORS
// preflight, which this handler never approves.
//
// # Holding a lock for a caller
//
// With Options.MaxHolds, a caller outside the process, such as "quorumlock run", can hold a lock for as long as its
// request to the endpoint "hold" stays open. The same checks apply. Proxies must forward the request unbuffered and in
// full duplex. Package api documents the protocol, and [the design of clients] explains why it is safe.
//
// # Cost
//
// Every replica can serve the dashboard. The page of one lock costs a few linearizable reads: the lock, its state as a key or
// a singleton, and the sessions. The pages of locks, elections and a session scan all locks. At most two such scans run at once, and
// none delays the application of Raft entries. Each open Live page is one reader of Node.Watch. The page of a key asks its process
// for the load, which takes two or three Raft entries.
//
// The first page reads only the strict locks that have waiters or a value. It reads the whole fast tier if that has
// waiters or at most 10,000 locks. The page waits two seconds for this scan, which then continues in the background.
// All readers share its result for twenty times its duration, but at least a second and at most a minute. The scan
// runs twice if it finds a new spread.
//
// From New until the node is closed, the handler records the history of the last hour: it polls Node.Status every 5 s,
// and reads Node.Watch while there are at most 100,000 locks and 2,000 changes a second. The history needs about 10 MB.
// On a node without a replica (package remote), no history is recorded.
//
// The latency chart shows the median and the 99th percentile of Stats.Waits in each interval. That is the time from
// call to grant, including queueing, of this process's acquires. It omits the fast tier (unreplicated locks, whose
// names begin with "fast/"), and acquires of a lock that the process still had cached after releasing it
// (quorumlock.Linger). The two percentiles are estimates from power-of-two buckets, within a factor of two. An interval
// without grants is a gap. The node starts counting at the first call of Node.Stats, which New makes.
//
// [the design of clients]: https://github.com/quorumlock/quorumlock/blob/main/docs/design/clients.md
package dashboard
