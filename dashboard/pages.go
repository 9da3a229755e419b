package dashboard

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"sort"
	"strconv"
	"strings"
	"sync"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/sessions"
)

const (
	defaultLimit         = 50  // default page size
	maxLimit             = 500 // largest page size
	maxWaitersShown      = 100 // waiters shown per lock
	maxSessionLocksShown = 200 // locks shown on the page of one session
	maxChangesShown      = 20  // recent changes shown on the page of one lock
)

func formatUint(n uint64) string { return strconv.FormatUint(n, 10) }

// parseQuery parses the query string, and rejects malformed or repeated parameters.
func parseQuery(r *http.Request) (url.Values, error) {
	q, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return nil, badRequest("The query string cannot be parsed: %.256v.", err)
	}
	return q, checkNoRepeats(q)
}

// checkNoRepeats rejects a query or a form that has several values for one key.
func checkNoRepeats(params url.Values) error {
	for key, values := range params {
		if len(values) > 1 {
			return badRequest("%.64q is given %d times.", key, len(values))
		}
	}
	return nil
}

// intParam returns an integer parameter in the range [lo, hi], or fallback if the parameter is absent.
func intParam(q url.Values, key string, fallback, lo, hi int) (int, error) {
	if !q.Has(key) {
		return fallback, nil
	}
	n, err := strconv.Atoi(q.Get(key))
	if err != nil || n < lo || n > hi {
		return 0, badRequest("%s must be a whole number from %d to %d, not %.64q.", key, lo, hi, q.Get(key))
	}
	return n, nil
}

func stringParam(q url.Values, key string) (string, error) {
	s := q.Get(key)
	if len(s) > quorumlock.MaxNameLen {
		return "", badRequest("%s is %d bytes long; the limit is %d.", key, len(s), quorumlock.MaxNameLen)
	}
	return s, nil
}

// findParam returns the search text. It drops the spaces around it, which copying or a phone's keyboard adds.
func findParam(r *http.Request) (string, error) {
	text, err := stringParam(r.URL.Query(), "find")
	return strings.TrimSpace(text), err
}

// parsePaging parses the parameters that all list pages share: a filter, whose query key is filterKey, the "after"
// cursor and the page size.
func parsePaging(r *http.Request, filterKey string) (filter, after string, limit int, err error) {
	q, err := parseQuery(r)
	filter, filterErr := stringParam(q, filterKey)
	after, afterErr := stringParam(q, "after")
	limit, limitErr := intParam(q, "limit", defaultLimit, 1, maxLimit)
	return filter, after, limit, cmp.Or(err, filterErr, afterErr, limitErr)
}

// cutPage returns a page of a sorted list, and the cursors of the pages around it. cursor returns that of an item, and
// whether it comes after the requested one.
func cutPage[T any](all []T, limit int, cursor func(T) (string, bool)) (page []T, previous, next string) {
	start := sort.Search(len(all), func(i int) bool {
		_, isAfter := cursor(all[i])
		return isAfter
	})
	if start > limit {
		previous, _ = cursor(all[start-limit-1])
	}
	if start+limit < len(all) {
		next, _ = cursor(all[start+limit-1])
	}
	return all[start:min(start+limit, len(all))], previous, next
}

// loadCluster loads the health, groups and members of the cluster. Without a quorum it falls back to the replica's
// local status.
func (h *handler) loadCluster(ctx context.Context) clusterPage {
	instances := h.instances(ctx)
	ctx, cancel := context.WithTimeout(ctx, overviewQueryTimeout)
	defer cancel()
	quorumErrs := h.checkQuorum(ctx)
	err := quorumError(quorumErrs)
	var (
		openSessions []quorumlock.SessionInfo
		clients      []quorumlock.ClientInfo
		members      []quorumlock.Member
		slots        []api.Slot
	)
	if err == nil {
		// The calls run concurrently, because three of them wait for the slots' owners, and one may be unresponsive.
		var wg sync.WaitGroup
		var errs [4]error
		wg.Go(func() { openSessions, errs[0] = h.node.Sessions(ctx) })
		wg.Go(func() { clients, errs[1] = h.node.Clients(ctx) })
		wg.Go(func() { members, errs[2] = h.node.Admin().Members(ctx) })
		wg.Go(func() { slots, errs[3] = ownedSlots(ctx, h.node) })
		wg.Wait()
		err = cmp.Or(errs[:]...)
	}
	hasQuorum := err == nil
	if errors.Is(err, errStarting) { // the health already explains the wait
		err = nil
	}
	s, report := door.Diagnose(h.node)
	warnings := slices.DeleteFunc(s.Warnings, func(w string) bool { return w == s.Health.String() })
	report = report.AfterQuorumCheck(err)
	s.Health = report.Health
	v := api.Cluster{
		Health: string(s.Health.Level), Detail: s.Health.Summary, Replica: s.ReplicaID,
		Epoch: s.Epoch, // increases at each start of the process
		Ready: s.Ready, Sessions: s.Sessions, Holds: s.Holds, Waits: s.Waits,
		Level: s.Level, MaxLevel: s.MaxLevel, // feature levels (format versions): the active one, and the highest supported
		Warnings: warnings, Members: []api.Member{}, PeerAuthentication: s.PeerAuthentication, SecretCount: s.SecretCount,
		Clients: len(clients), Client: s.Client,
		Link:  s.Link, // on a client, the ID of the replica that it is connected to
		Slots: slots, MemberChanges: toAPIMemberChanges(s, instances.Names),
		Voters: s.Health.Voters, Reachable: s.Health.Reachable,
		Spare: s.Health.Spare, // how many more voters may fail before the quorum is lost
		Since: s.Health.Since, ClusterID: s.ClusterID, NextStep: report.NextStep(),
		Instance: h.deployment() == raft.WithDiscover, InstanceName: instances.Self, Instances: toAPIInstances(s, instances),
	}
	for i, g := range s.Groups {
		v.Groups = append(v.Groups, api.Group{Leader: g.Leader, Term: g.Term, Applied: g.Applied, Locks: g.Locks,
			Token: formatToken(g.Token), Majority: quorumErrs[i] == nil, LeaderName: instances.Names[g.Leader]})
	}
	for i, slot := range slots {
		slots[i].InstanceName = instances.Names[slot.Owner]
	}
	if s.Health.Level == quorumlock.HealthOK {
		v.Detail = "" // a healthy cluster needs no detail
	}
	if !hasQuorum {
		members = knownVoters(s)
	}
	for i, member := range members {
		v.Members = append(v.Members, toAPIMember(s, member))
		v.Members[i].InstanceName = instances.Names[member.ID]
	}
	if hasQuorum {
		fillCounts(&v, openSessions, clients)
	}
	return clusterPage{Cluster: v, Locks: countLocks(s, slots...), HealthBanner: healthOf(s), hasQuorum: hasQuorum}
}

// knownVoters returns the voters that this node knows without asking a quorum.
func knownVoters(s quorumlock.Status) (all []quorumlock.Member) {
	for _, id := range slices.Sorted(maps.Keys(s.Voters)) {
		all = append(all, quorumlock.Member{ID: id, Address: s.Voters[id], Voting: true})
	}
	return all
}

// errStarting is each group's result of a quorum check that would only wait for its timeout.
var errStarting = errors.New("still starting")

// lacksID reports whether the node is a replica with an empty data directory, or an instance, that still waits for its
// ID. Such a node knows no locks, and its calls would block.
func lacksID(s quorumlock.Status) bool { return s.ReplicaID == 0 && s.Err == nil }

// checkQuorum returns one result per Raft group: nil if a quorum of that group responded.
func (h *handler) checkQuorum(ctx context.Context) []error {
	if s, inGrace := h.status(); lacksID(s) || inGrace {
		return slices.Repeat([]error{errStarting}, len(s.Groups))
	}
	return h.node.Admin().CheckQuorum(ctx)
}

// fillCounts sets the numbers of sessions, holds, waits and clients of each member and instance.
func fillCounts(v *api.Cluster, openSessions []quorumlock.SessionInfo, clients []quorumlock.ClientInfo) {
	type counts struct{ sessions, holds, waits int }
	byProcess, linked := make(map[uint64]counts), make(map[uint64]int)
	for _, s := range openSessions {
		c := byProcess[s.Replica]
		byProcess[s.Replica] = counts{c.sessions + 1, c.holds + s.Holds, c.waits + s.Waits}
	}
	for _, c := range clients {
		linked[c.Replica]++
	}
	delete(linked, 0) // those whose replica is unknown
	fill := func(m *api.Member, process uint64) {
		c, clients := byProcess[process], linked[m.Replica]
		if m.Clients = &clients; process != 0 {
			m.Sessions, m.Holds, m.Waits = &c.sessions, &c.holds, &c.waits
		}
	}
	for i, m := range v.Members {
		fill(&v.Members[i], m.Replica)
	}
	for i, m := range v.Instances {
		fill(&v.Instances[i], m.Client)
	}
}

// quorumError summarizes the results of checkQuorum. It returns nil if every group has a quorum, and otherwise the
// first error, with the list of failed groups if the cluster has several.
func quorumError(quorumErrs []error) error {
	var failed []int
	for i, err := range quorumErrs {
		if err != nil {
			failed = append(failed, i)
		}
	}
	if failed == nil {
		return nil
	}
	err := quorumErrs[failed[0]]
	if missing := (*quorumlock.NoQuorumError)(nil); errors.As(err, &missing) {
		err = errors.New(missing.Health.Summary)
	}
	if len(quorumErrs) > 1 {
		err = fmt.Errorf("groups %v of %d: %w", failed, len(quorumErrs), err)
	}
	return err
}

// loadBusiest lists the names requested most often through this replica. Each count (Calls) is an estimate and is
// reported with its maximum overcount (Over).
func (h *handler) loadBusiest(context.Context, *http.Request) (any, error) {
	s := h.node.Stats()
	v := api.Busiest{Replica: h.node.Status().ReplicaID, InstanceName: knownInstances(h.node).Self, Since: s.Since, Names: []api.BusyName{}}
	for _, n := range s.Busiest[:min(len(s.Busiest), defaultLimit)] {
		v.Names = append(v.Names, api.BusyName{Name: n.Name, Calls: n.Calls, Over: n.Over})
	}
	return v, nil
}

// acquireScanPermit waits until fewer than maxScans scans of all locks are running. Call release after the scan.
func (h *handler) acquireScanPermit(ctx context.Context) (release func(), err error) {
	select {
	case h.scanSem <- struct{}{}:
		return func() { <-h.scanSem }, nil
	case <-ctx.Done():
		return nil, &httpError{http.StatusServiceUnavailable, "Too many lock scans are running. Try again later."}
	}
}

// loadLock loads the page of one lock: its holders, a page of its waiters and its recent changes.
func (h *handler) loadLock(ctx context.Context, r *http.Request) (any, error) {
	q, err := parseQuery(r)
	if err != nil {
		return nil, err
	}
	from, err := intParam(q, "from", 0 /* fallback */, 0 /* min */, 1<<30 /* max */)
	if err != nil {
		return nil, err
	}
	info, err := h.node.Describe(ctx, q.Get("name"))
	if err != nil {
		return nil, err
	}
	v := lockPage{Lock: toAPILock(info, from, maxWaitersShown), SuccessMessage: successMessages[q.Get("done")], YieldRequested: q.Get("done") == string(RequestYield)}
	v.Stale = usesStaleReads(ctx)
	v.Changes, v.ChangesSince = h.history.lockChanges(info.Name, maxChangesShown)
	if v.Tier == "strict" {
		states, err := h.readStatesOf(ctx, info.Name)
		if err != nil {
			return nil, err
		}
		rows := []api.Lock{v.Lock}
		states.addTo(rows)
		v.Election = rows[0].Election
	}
	if len(v.Holders)+len(v.Waiters) == 0 {
		return v, nil
	}
	openSessions, err := h.node.Sessions(ctx)
	if err != nil {
		return nil, err
	}
	names := h.instanceNames(ctx, openSessions)
	for i, w := range v.Waiters {
		v.Waiters[i].InstanceName = names[w.Replica]
	}
	waits := make(map[string]int)
	for _, i := range openSessions {
		waits[i.ID.String()] = i.Waits
	}
	for i, holder := range v.Holders {
		v.Holders[i].SessionWaits, v.Holders[i].InstanceName = waits[holder.Session], names[holder.Replica]
	}
	return v, nil
}

func (h *handler) loadSessions(ctx context.Context, r *http.Request) (any, error) {
	owner, after, limit, err := parsePaging(r, "owner")
	if err != nil {
		return nil, err
	}
	owner = strings.TrimSpace(owner) // as in findParam
	var last sessions.ID
	if after != "" {
		if last, err = parseSessionID(after); err != nil {
			return nil, err
		}
	}
	openSessions, err := h.node.Sessions(ctx)
	if err != nil {
		return nil, err
	}
	names := h.instanceNames(ctx, openSessions)
	matches := slices.DeleteFunc(openSessions, func(i quorumlock.SessionInfo) bool {
		return !strings.Contains(i.Owner, owner) && i.ID.String() != owner && names[i.Replica] != owner
	})
	page, previous, next := cutPage(matches, limit, func(i quorumlock.SessionInfo) (string, bool) { return i.ID.String(), i.ID.Compare(last) > 0 })
	v := api.Sessions{Stale: usesStaleReads(ctx), Owner: owner, Limit: limit, After: after, Total: len(matches), Previous: previous, Next: next, Sessions: []api.Session{}}
	for _, i := range page {
		v.Sessions = append(v.Sessions, toAPISession(i, names))
	}
	return sessionsPage{Sessions: v, SuccessMessage: successMessages[r.URL.Query().Get("done")]}, nil
}

// loadClients lists the clients: the processes that lock through a replica instead of running one.
func (h *handler) loadClients(ctx context.Context, r *http.Request) (any, error) {
	owner, after, limit, err := parsePaging(r, "owner")
	if err != nil {
		return nil, err
	}
	owner = strings.TrimSpace(owner) // as in findParam
	var last uint64
	if after != "" {
		if last, err = strconv.ParseUint(after, 10, 64); err != nil {
			return nil, badRequest("A client ID must be a number, not %.64q.", after)
		}
	}
	all, err := h.node.Clients(ctx)
	if err != nil {
		return nil, err
	}
	names := h.instances(ctx).Names
	matches := slices.DeleteFunc(all, func(c quorumlock.ClientInfo) bool { return !strings.Contains(c.Owner, owner) })
	page, previous, next := cutPage(matches, limit, func(c quorumlock.ClientInfo) (string, bool) { return formatUint(c.ID), c.ID > last })
	v := api.Clients{Stale: usesStaleReads(ctx), Owner: owner, Limit: limit, After: after, Total: len(matches), Previous: previous, Next: next, Clients: []api.Client{}}
	for _, c := range page {
		v.Clients = append(v.Clients, api.Client{Client: c.ID, Owner: c.Owner, Replica: c.Replica, LinkedAt: c.LinkedAt, RenewedAt: c.RenewedAt,
			TTL: c.TTL, Sessions: c.Sessions, Holds: c.Holds, Waits: c.Waits, InstanceName: names[c.ID], ReplicaName: names[c.Replica]})
	}
	return v, nil
}

// loadSession loads the page of one session, with the locks that it holds and waits for.
func (h *handler) loadSession(ctx context.Context, r *http.Request) (any, error) {
	q, err := parseQuery(r)
	if err != nil {
		return nil, err
	}
	id, err := parseSessionID(q.Get("id"))
	if err != nil {
		return nil, err
	}
	openSessions, err := h.node.Sessions(ctx)
	if err != nil {
		return nil, err
	}
	at := slices.IndexFunc(openSessions, func(i quorumlock.SessionInfo) bool { return i.ID == id })
	if at < 0 {
		return nil, &httpError{http.StatusNotFound, "Session " + id.String() + " was not found: it has ended or never existed. A session for unreplicated locks (fast/...) is listed only while it holds or waits for one."}
	}
	v := api.OneSession{Stale: usesStaleReads(ctx), Session: toAPISession(openSessions[at], h.instanceNames(ctx, openSessions)), Held: []api.Lock{}, Waited: []api.Lock{}}
	if v.Holds+v.Waits == 0 {
		return v, nil
	}
	err = h.scanLocks(ctx, "" /* prefix */, func(info *quorumlock.LockInfo) {
		holds := slices.ContainsFunc(info.Holders, func(h quorumlock.Holder) bool { return h.Session == id })
		queuePos := slices.IndexFunc(info.Waiters, func(w quorumlock.Waiter) bool { return w.Session == id })
		if len(v.Held)+len(v.Waited) >= maxSessionLocksShown {
			v.Cut = v.Cut || holds || queuePos >= 0 // Cut means that the lists are truncated
			return
		}
		if holds {
			v.Held = append(v.Held, toAPILock(*info, 0 /* firstWaiter */, 1 /* maxWaiters */))
		}
		if queuePos >= 0 {
			v.Waited = append(v.Waited, toAPILock(*info, queuePos, 1 /* maxWaiters */))
		}
	})
	for _, locks := range [][]api.Lock{v.Held, v.Waited} {
		slices.SortFunc(locks, func(a, b api.Lock) int { return cmp.Compare(a.Name, b.Name) })
	}
	return v, err
}

// loadLiveEventsPage returns only the filter of the page that streams lock events. The browser fetches the events from
// serveEvents.
func (h *handler) loadLiveEventsPage(_ context.Context, r *http.Request) (any, error) {
	return parseEventFilter(r)
}

// parseSessionID parses the format of sessions.ID.String.
func parseSessionID(s string) (id sessions.ID, err error) {
	if _, err := fmt.Sscanf(s, "%d.%d.%d", &id.Replica, &id.Epoch, &id.Seq); err == nil && id.String() == s {
		return id, nil
	}
	return sessions.ID{}, badRequest("A session ID must look like 3.1.2, not %.64q.", s)
}
