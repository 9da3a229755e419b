package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/quorumlock/quorumlock/dashboard/api"
)

// addDashboardFlags registers the flags shared by the commands that query a dashboard, unless they are already
// registered.
func (t *tool) addDashboardFlags() {
	if t.flags.Lookup("url") != nil {
		return
	}
	t.dashboardAPI.addFlags(t.flags)
	t.flags.BoolVar(&t.json, "json", false, "print JSON: see docs/CLI.md")
}

// firstError returns err if it is not nil, and otherwise the result of next.
func firstError(err error, next func() error) error {
	if err != nil {
		return err
	}
	return next()
}

func (t *tool) locks() func(context.Context, []string) error {
	return list[api.Locks, api.Lock]{
		path: "locks.json", searchParam: "prefix",
		head:  "NAME\tSTATE\tMODE\tHELD BY\tTOKEN\tHELD FOR\tWAITERS",
		split: func(p api.Locks) ([]api.Lock, string) { return p.Locks, p.Next },
		formatRow: func(l api.Lock) string {
			h := firstHolder(l)
			return formatCells(shellQuote(l.Name), lockState(l), l.Mode, h.Owner, h.Token, heldFor(h, l.Stale), l.WaiterCount)
		},
	}.command(t)
}

func (t *tool) sessions() func(context.Context, []string) error {
	return list[api.Sessions, api.Session]{
		path: "sessions.json", searchParam: "owner",
		head:  "OWNER\tSESSION\tPROCESS\tOPEN FOR\tTTL\tHOLDS\tWAITS",
		split: func(p api.Sessions) ([]api.Session, string) { return p.Sessions, p.Next },
		formatRow: func(s api.Session) string {
			return formatCells(s.Owner, s.ID, processName(s.Replica, s.Client, s.InstanceName), ongoingAge(s.OpenedAt, s.Stale), s.TTL, s.Holds, s.Waits)
		},
	}.command(t)
}

func (t *tool) clients() func(context.Context, []string) error {
	return list[api.Clients, api.Client]{
		path: "clients.json", searchParam: "owner",
		head:  "OWNER\tCLIENT\tREPLICA\tCONNECTED FOR\tRENEWED\tSESSIONS\tHOLDS\tWAITS",
		split: func(p api.Clients) ([]api.Client, string) { return p.Clients, p.Next },
		formatRow: func(c api.Client) string {
			return formatCells(c.Owner, nameOrID(c.InstanceName, c.Client), nameOrID(c.ReplicaName, c.Replica), ongoingAge(c.LinkedAt, c.Stale),
				formatAge(c.RenewedAt), c.Sessions, c.Holds, c.Waits)
		},
	}.command(t)
}

// lockState returns the state of a lock in the same words as the dashboard's locks page.
func lockState(l api.Lock) string {
	switch {
	case l.Stale:
		l.Stale, l.WaiterCount = false, 0
		return "was " + lockState(l)
	case !l.DelayedUntil.IsZero():
		return "delayed" // a holder lost the lock, and its lock delay blocks new grants
	case len(l.Holders) == 0:
		return "free"
	case l.WaiterCount > 0 && !l.Standby:
		return "contended"
	}
	return "held"
}

// firstHolder returns the first holder of a lock for display, with the number of other holders appended to Owner.
func firstHolder(l api.Lock) (h api.Holder) {
	if len(l.Holders) > 0 {
		h = l.Holders[0]
	}
	if n := len(l.Holders) - 1; n > 0 {
		h.Owner += fmt.Sprintf(" and %d more", n)
	}
	return h
}

func heldFor(h api.Holder, stale bool) string {
	if h.Token == "" {
		return ""
	}
	return ongoingAge(h.AcquiredAt, stale)
}

func (t *tool) lock() func(context.Context, []string) error {
	t.addDashboardFlags()
	return func(ctx context.Context, args []string) error {
		l, err := readNamed[api.Lock](ctx, t, "lock.json", "which lock?", args)
		if err != nil {
			return err
		}
		state, holds, waits := "is "+lockState(l), "holds", "waits"
		if l.Stale {
			state, holds, waits = lockState(l), "held", "waited"
		}
		var rows []string
		for _, h := range l.Holders {
			rows = append(rows, formatCells(holds, h.Owner, h.Session, processName(h.Replica, h.Client, h.InstanceName), h.Mode, h.Token, ongoingAge(h.AcquiredAt, l.Stale)))
		}
		for _, w := range l.Waiters {
			rows = append(rows, formatCells(fmt.Sprintf("%s %d", waits, w.Ahead+1), w.Owner, w.Session, processName(w.Replica, w.Client, w.InstanceName), w.Mode, "", ongoingAge(w.Since, l.Stale)))
		}
		tier := ""
		if l.Tier == "fast" {
			tier = ", in the fast tier (not replicated)"
		}
		text := fmt.Sprintf("%s %s, %d waiting%s\n", shellQuote(l.Name), state, l.WaiterCount, tier)
		if len(rows) > 0 {
			text += formatTable("\tOWNER\tSESSION\tPROCESS\tMODE\tTOKEN\tAGE", rows...)
		}
		if e := l.Election; e != nil && e.State != api.StateRunning && !l.Stale { // "held" alone would read as healthy
			text += api.Printable(joinKnown(": ", e.State, formatElectionError(*e))) + formatStep("see the details with", "election "+asArgument(l.Name))
		}
		err = t.printResult(l, text)
		if isCut := len(l.Waiters) < l.WaiterCount; isCut && err == nil && !t.json {
			_, err = fmt.Fprintf(t.errOut, "These are the first %d of %d waiters. The dashboard lists all.\n", len(l.Waiters), l.WaiterCount)
		}
		return err
	}
}

// processName names the replica or client (a process without a replica) that owns a session or a hold. For these, the
// API reports the ID of either kind in a field named Replica, next to a boolean named Client.
func processName(id uint64, isClient bool, instance string) string {
	if instance != "" {
		return "instance " + instance
	}
	if isClient {
		return fmt.Sprintf("client %d", id)
	}
	return fmt.Sprintf("replica %d", id)
}

// nameOrID returns the name of an instance, or else the ID of a replica or client, unless that is 0.
func nameOrID(instance string, id uint64) string { return cmp.Or(instance, nonZero(id)) }

// nonZero formats a number that is 0 if it is unknown.
func nonZero[N int | uint64](n N) string { return strings.TrimPrefix(fmt.Sprint(n), "0") }

// busiest implements "quorumlock busiest", which lists the most requested lock names. Each replica counts only its own
// requests, so the command queries all of them.
func (t *tool) busiest() func(context.Context, []string) error {
	t.addDashboardFlags()
	return func(ctx context.Context, args []string) error {
		if err := firstError(rejectArgs(args), t.dashboardAPI.init); err != nil {
			return err
		}
		type name struct {
			api.BusyName
			replica string
		}
		all, names := []api.Busiest{}, []name{}
		var errs error
		var failures strings.Builder
		for _, u := range t.dashboardAPI.endpoints {
			var b api.Busiest
			if err := t.dashboardAPI.getFrom(ctx, u, "busiest.json", nil /* query */, &b); err != nil {
				errs = joinErrors(errs, err)
				fmt.Fprintf(&failures, "%s: %s\n", describeFailure(err), api.Printable(err.Error()))
				continue
			}
			all = append(all, b)
			for _, n := range b.Names {
				names = append(names, name{n, nameOrID(b.InstanceName, b.Replica)})
			}
		}
		if errs != nil && len(all) > 0 {
			fmt.Fprint(t.errOut, failures.String())
		} else if errs != nil {
			return errs
		}
		slices.SortStableFunc(names, func(a, b name) int { return cmp.Compare(b.Calls, a.Calls) })
		var rows []string
		for _, n := range names {
			rows = append(rows, formatCells(shellQuote(n.Name), n.Calls, n.replica))
		}
		if len(rows) == 0 {
			return t.printResult(all, "No requests have been counted yet.\n")
		}
		return t.printResult(all, formatTable("NAME\tREQUESTS\tREPLICA", rows...))
	}
}
