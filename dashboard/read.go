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
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/sessions"
)

const (
	defaultLimit = 50
	maxLimit     = 500
	lineLimit    = 100 // waiters that the page of one lock shows
	perSession   = 200 // locks that the page of one session shows
	changesShown = 20  // the latest of one lock
)

func quote(n uint64) string { return strconv.FormatUint(n, 10) }

// query reads the parameters, and refuses those that cannot be read or are given twice.
func query(r *http.Request) (url.Values, error) {
	q, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return nil, badRequest("The query string cannot be parsed: %.256v.", err)
	}
	for key, values := range q {
		if len(values) > 1 {
			return nil, badRequest("%.64q is given %d times.", key, len(values))
		}
	}
	return q, nil
}

// number reads a whole number between two bounds.
func number(q url.Values, key string, otherwise, least, most int) (int, error) {
	if !q.Has(key) {
		return otherwise, nil
	}
	n, err := strconv.Atoi(q.Get(key))
	if err != nil || n < least || n > most {
		return 0, badRequest("%s must be a whole number from %d to %d, not %.64q.", key, least, most, q.Get(key))
	}
	return n, nil
}

func text(q url.Values, key string) (string, error) {
	s := q.Get(key)
	if len(s) > quorumlock.MaxNameLen {
		return "", badRequest("%s is %d bytes long; the limit is %d.", key, len(s), quorumlock.MaxNameLen)
	}
	return s, nil
}

// paging reads what all pages of lists understand.
func paging(r *http.Request, search string) (match, after string, limit int, err error) {
	q, err := query(r)
	if err != nil {
		return "", "", 0, err
	}
	if match, err = text(q, search); err != nil {
		return "", "", 0, err
	}
	if after, err = text(q, "after"); err != nil {
		return "", "", 0, err
	}
	limit, err = number(q, "limit", defaultLimit, 1, maxLimit)
	return match, after, limit, err
}

func (h *handler) cluster(ctx context.Context, r *http.Request) (any, error) {
	q, err := query(r)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, healthTimeout)
	defer cancel()
	answers := h.checkQuorum(ctx)
	err = noMajority(answers)
	var (
		live    []quorumlock.SessionInfo
		clients []quorumlock.ClientInfo
		members []quorumlock.Member
		slots   []api.Slot
		names   = locksIn(h.node.Status())
	)
	if err == nil { // all at once: three of them wait for an owner of a slot that is silent
		var asked sync.WaitGroup
		var errs [4]error
		asked.Go(func() { live, errs[0] = h.node.Sessions(ctx) })
		asked.Go(func() { clients, errs[1] = h.node.Clients(ctx) })
		asked.Go(func() { members, errs[2] = h.node.Admin().Members(ctx) })
		asked.Go(func() { slots, names, errs[3] = inUse(ctx, h.node) })
		asked.Wait()
		err = cmp.Or(errs[:]...)
	}
	s := h.node.Status()
	v := api.Cluster{
		Health: string(s.Health.Level), Detail: s.Health.Summary, Replica: s.ReplicaID, Epoch: s.Epoch, Ready: s.Ready,
		Sessions: s.Sessions, Holds: s.Holds, Waits: s.Waits,
		Level: s.Level, MaxLevel: s.MaxLevel, Warnings: slices.DeleteFunc(s.Warnings, func(w string) bool { return w == s.Health.String() }), Members: []api.Member{},
		Clients: len(clients), Client: s.Client, Link: s.Link, Slots: slots, MemberChanges: viewMemberChanges(s),
		Voters: s.Health.Voters, Reachable: s.Health.Reachable, Spare: s.Health.Spare, Since: s.Health.Since, ClusterID: s.ClusterID,
	}
	for i, g := range s.Groups {
		v.Groups = append(v.Groups, api.Group{
			Leader: g.Leader, Term: g.Term, Applied: g.Applied, Locks: g.Locks, Token: token(g.Token), Majority: answers[i] == nil,
		})
	}
	switch {
	case errors.Is(err, errNoID): // the summary says what it waits for
	case err != nil && s.Err == nil && s.Health.Level != quorumlock.HealthStarting: // which is known here before the replica counts anyone as lost
		v.Health, v.Detail = string(quorumlock.HealthNoMajority), err.Error()
	case s.Health.Level == quorumlock.HealthOK:
		v.Detail = "" // there is no more to say
	}
	if err != nil { // what it knows by itself
		members = nil
		for _, id := range slices.Sorted(maps.Keys(s.Voters)) {
			v.Members = append(v.Members, viewMember(s, quorumlock.Member{ID: id, Address: s.Voters[id], Voting: true}))
		}
	}
	for _, member := range members {
		v.Members = append(v.Members, countMember(viewMember(s, member), live, clients))
	}
	fillDeprecated(&v, s)
	p := clusterPage{Cluster: v, Locks: names, Done: doneTexts[q.Get("done")]}
	for _, m := range v.Members {
		p.Newest = max(p.Newest, m.MaxLevel)
	}
	return p, nil
}

// errNoID is the answer of each group while an empty directory waits for its id.
var errNoID = errors.New("no replica id yet")

// lacksID reports whether a node is an empty directory that waits for its id. It knows no lock, and its calls would wait too.
func lacksID(s quorumlock.Status) bool { return s.ReplicaID == 0 && !s.Client && s.Err == nil }

// checkQuorum returns the answer of each group.
func (h *handler) checkQuorum(ctx context.Context) []error {
	if s := h.node.Status(); lacksID(s) {
		return slices.Repeat([]error{errNoID}, len(s.Groups))
	}
	return h.node.Admin().CheckQuorum(ctx)
}

// countMember fills in what a member has.
func countMember(m api.Member, live []quorumlock.SessionInfo, clients []quorumlock.ClientInfo) api.Member {
	var counts [4]int
	for _, i := range live {
		if i.Replica == m.Replica {
			counts[0], counts[1], counts[2] = counts[0]+1, counts[1]+i.Holds, counts[2]+i.Waits
		}
	}
	for _, c := range clients {
		if c.Replica == m.Replica {
			counts[3]++
		}
	}
	m.Sessions, m.Holds, m.Waits, m.Clients = &counts[0], &counts[1], &counts[2], &counts[3]
	return m
}

// noMajority says why a majority of the cluster, or of which groups of several, did not
// answer, if it did not.
func noMajority(answers []error) error {
	var failed []int
	for i, err := range answers {
		if err != nil {
			failed = append(failed, i)
		}
	}
	if failed == nil {
		return nil
	}
	err := answers[failed[0]]
	if missing := (*quorumlock.NoQuorumError)(nil); errors.As(err, &missing) {
		err = errors.New(missing.Health.Summary)
	}
	if len(answers) > 1 {
		err = fmt.Errorf("groups %v of %d: %w", failed, len(answers), err)
	}
	return err
}

// busiest returns the names requested most through this replica.
func (h *handler) busiest(context.Context, *http.Request) (any, error) {
	s := h.node.Stats()
	v := api.Busiest{Replica: h.node.Status().ReplicaID, Since: s.Since, Names: []api.BusyName{}}
	for _, n := range s.Busiest[:min(len(s.Busiest), defaultLimit)] {
		v.Names = append(v.Names, api.BusyName{Name: n.Name, Calls: n.Calls, Over: n.Over})
	}
	return v, nil
}

// walk takes one of the few places for scans of all locks.
func (h *handler) walk(ctx context.Context) (done func(), err error) {
	select {
	case h.walks <- struct{}{}:
		return func() { <-h.walks }, nil
	case <-ctx.Done():
		return nil, &failure{http.StatusServiceUnavailable, "Too many lock scans are running. Try again later."}
	}
}

func (h *handler) lock(ctx context.Context, r *http.Request) (any, error) {
	q, err := query(r)
	if err != nil {
		return nil, err
	}
	from, err := number(q, "from", 0, 0, 1<<30)
	if err != nil {
		return nil, err
	}
	info, err := h.node.Describe(ctx, q.Get("name"))
	if err != nil {
		return nil, err
	}
	v := lockPage{Lock: viewLock(info, from, lineLimit), Done: doneTexts[q.Get("done")]}
	v.Stale = stale(ctx)
	v.Changes, v.ChangesSince = h.past.of(info.Name, changesShown)
	if len(v.Holders) == 0 {
		return v, nil
	}
	live, err := h.node.Sessions(ctx)
	if err != nil {
		return nil, err
	}
	waits := make(map[string]int)
	for _, i := range live {
		waits[i.ID.String()] = i.Waits
	}
	for i := range v.Holders {
		v.Holders[i].SessionWaits = waits[v.Holders[i].Session]
	}
	return v, nil
}

func (h *handler) sessions(ctx context.Context, r *http.Request) (any, error) {
	owner, after, limit, err := paging(r, "owner")
	if err != nil {
		return nil, err
	}
	var last sessions.ID
	if after != "" {
		if last, err = sessionID(after); err != nil {
			return nil, err
		}
	}
	live, err := h.node.Sessions(ctx)
	if err != nil {
		return nil, err
	}
	v := api.Sessions{Stale: stale(ctx), Owner: owner, Limit: limit, After: after, Sessions: []api.Session{}}
	var passed []string
	for _, i := range live {
		if !strings.Contains(i.Owner, owner) && i.ID.String() != owner {
			continue
		}
		v.Total++
		switch {
		case i.ID.Compare(last) <= 0:
			passed = append(passed, i.ID.String())
		case len(v.Sessions) < limit:
			v.Sessions = append(v.Sessions, viewSession(i))
		case v.Next == "":
			v.Next = v.Sessions[limit-1].ID
		}
	}
	v.Previous = beforeLast(passed, limit)
	return v, nil
}

func (h *handler) clientList(ctx context.Context, r *http.Request) (any, error) {
	owner, after, limit, err := paging(r, "owner")
	if err != nil {
		return nil, err
	}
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
	v := api.Clients{Stale: stale(ctx), Owner: owner, Limit: limit, After: after, Clients: []api.Client{}}
	var passed []string
	for _, c := range all {
		if !strings.Contains(c.Owner, owner) {
			continue
		}
		v.Total++
		switch {
		case c.ID <= last:
			passed = append(passed, quote(c.ID))
		case len(v.Clients) < limit:
			v.Clients = append(v.Clients, api.Client{Client: c.ID, Owner: c.Owner, Replica: c.Replica, LinkedAt: c.LinkedAt, RenewedAt: c.RenewedAt,
				TTL: c.TTL, Sessions: c.Sessions, Holds: c.Holds, Waits: c.Waits})
		case v.Next == "":
			v.Next = quote(v.Clients[limit-1].Client)
		}
	}
	v.Previous = beforeLast(passed, limit)
	return v, nil
}

func (h *handler) session(ctx context.Context, r *http.Request) (any, error) {
	q, err := query(r)
	if err != nil {
		return nil, err
	}
	id, err := sessionID(q.Get("id"))
	if err != nil {
		return nil, err
	}
	live, err := h.node.Sessions(ctx)
	if err != nil {
		return nil, err
	}
	at := slices.IndexFunc(live, func(i quorumlock.SessionInfo) bool { return i.ID == id })
	if at < 0 {
		return nil, &failure{http.StatusNotFound, "Session " + id.String() + " was not found: it has ended, never existed, or no longer holds a fast-tier lock."}
	}
	v := sessionPage{OneSession: api.OneSession{Stale: stale(ctx), Session: viewSession(live[at]), Held: []api.Lock{}, Waited: []api.Lock{}}, Done: doneTexts[q.Get("done")]}
	if v.Holds+v.Waits == 0 {
		return v, nil
	}
	err = h.snapshot(ctx, "", func(info *quorumlock.LockInfo) {
		holds := slices.ContainsFunc(info.Holders, func(h quorumlock.Holder) bool { return h.Session == id })
		place := slices.IndexFunc(info.Waiters, func(w quorumlock.Waiter) bool { return w.Session == id })
		if len(v.Held)+len(v.Waited) >= perSession {
			v.Cut = v.Cut || holds || place >= 0
			return
		}
		if holds {
			v.Held = append(v.Held, viewLock(*info, 0, 1))
		}
		if place >= 0 {
			v.Waited = append(v.Waited, viewLock(*info, place, 1))
		}
	})
	for _, locks := range [][]api.Lock{v.Held, v.Waited} {
		slices.SortFunc(locks, func(a, b api.Lock) int { return cmp.Compare(a.Name, b.Name) })
	}
	return v, err
}

// jobs are those whose ticks are claimed.
func (h *handler) jobs(ctx context.Context, r *http.Request) (any, error) {
	prefix, after, limit, err := paging(r, "prefix")
	if err != nil {
		return nil, err
	}
	infos, err := h.node.Jobs(ctx, prefix)
	if err != nil {
		return nil, err
	}
	v := jobsPage{Jobs: api.Jobs{Stale: stale(ctx), Prefix: prefix, Limit: limit, After: after, Jobs: []api.Job{}}, Done: doneTexts[r.URL.Query().Get("done")]}
	now := time.Now()
	var passed []string
	for _, i := range infos {
		switch {
		case i.Name <= after:
			passed = append(passed, i.Name)
		case len(v.Jobs.Jobs) < limit:
			job := api.Job{Name: i.Name, Tick: strconv.FormatInt(i.Tick, 10), Replica: i.Replica, Client: sessions.IsClient(i.Replica), ClaimedAt: i.ClaimedAt}
			if ahead := i.Ahead(now); ahead > quorumlock.MaxTickAhead {
				job.Ahead = ahead
			}
			v.Jobs.Jobs = append(v.Jobs.Jobs, job)
		case v.Next == "":
			v.Next = v.Jobs.Jobs[limit-1].Name
		}
	}
	v.Previous = beforeLast(passed, limit)
	return v, nil
}

func (h *handler) live(_ context.Context, r *http.Request) (any, error) {
	f, err := filterOf(r)
	return f, err
}

// sessionID reads what sessions.ID.String writes.
func sessionID(s string) (id sessions.ID, err error) {
	parts := strings.Split(s, ".")
	if len(parts) == 3 {
		for i, field := range []*uint64{&id.Replica, &id.Epoch, &id.Seq} {
			if *field, err = strconv.ParseUint(parts[i], 10, 64); err != nil {
				break
			}
		}
		if err == nil && id.String() == s {
			return id, nil
		}
	}
	return sessions.ID{}, badRequest("A session ID must look like 3.1.2, not %.64q.", s)
}
