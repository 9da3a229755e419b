package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
)

// An adminAction describes an administrative action that the tool can request from a dashboard, the HTTP handler of a
// replica.
type adminAction struct {
	name, path  string   // the subcommand, and the dashboard path to POST to
	params      []string // request fields, in the order of the positional arguments
	doneMessage string   // printed on success; "retry", "yield" and "jobs run" have their own reports
}

var (
	memberActions = []adminAction{
		{"add", "add-replica", []string{"replica", "address"}, "the replica is a member and can be started with Options.Join"},
		{"remove", "remove-replica", []string{"replica"}, "the replica was removed"},
		{"replace", "replace-replica", []string{"dead", "replica", "address"}, "the dead replica was replaced"},
		{"lead", "transfer", []string{"replica"}, "leadership was transferred"},
	}
	forgetJobAction    = adminAction{"forget", "forget-job", []string{"name"}, "the record of the job's runs was deleted, so any scheduled run can be claimed again"}
	runJobAction       = adminAction{"run", "run-job", []string{"name"}, ""}
	retryAction        = adminAction{"retry", "retry", []string{"name"}, ""}
	forceReleaseAction = adminAction{"force-release", "force-release", []string{"name", "token"}, "the hold was force-released"}
	yieldAction        = adminAction{"yield", "request-yield", []string{"name"}, ""}
	closeSessionAction = adminAction{"close-session", "force-close", []string{"session"}, "the session was closed and its locks were released"}
	raiseTokensAction  = adminAction{"raise-tokens", "raise-tokens", nil, "the tokens were raised"}
)

func (t *tool) forceRelease() func(context.Context, []string) error {
	runAction := t.addAdminFlags()
	return func(ctx context.Context, args []string) error {
		if len(args) == 1 {
			return fmt.Errorf("%w: which hold? quorumlock lock NAME shows the tokens", errUsage)
		}
		err := runAction(ctx, forceReleaseAction, args)
		if responseStatus(err) == http.StatusConflict {
			return advisedError{err, "See the present holders and their tokens with", "lock " + asArgument(args[0])}
		}
		return err
	}
}

func (t *tool) closeSession() func(context.Context, []string) error {
	runAction := t.addAdminFlags()
	return func(ctx context.Context, args []string) error { return runAction(ctx, closeSessionAction, args) }
}

func (t *tool) raiseTokens() func(context.Context, []string) error {
	runAction := t.addAdminFlags()
	return func(ctx context.Context, args []string) error {
		return firstError(rejectArgs(args), func() error { return runAction(ctx, raiseTokensAction, nil) })
	}
}

// addAdminFlags registers the flags shared by the commands that modify the cluster, and returns a function that
// performs an action with the given positional arguments.
func (t *tool) addAdminFlags() func(context.Context, adminAction, []string) error {
	prepare := t.addRequestFlags()
	return func(ctx context.Context, a adminAction, args []string) error {
		fields, err := prepare(a, args)
		if err != nil {
			return err
		}
		return t.performAndReport(ctx, a, fields)
	}
}

// performAndReport performs an action, and prints its doneMessage.
func (t *tool) performAndReport(ctx context.Context, a adminAction, fields map[string]string) error {
	result, err := t.performAction(ctx, a, fields)
	if err != nil {
		return err
	}
	message := a.doneMessage
	if result.Floor != "" {
		message += " to the floor " + api.Printable(truncate(result.Floor))
	}
	return t.printResult(result, fmt.Sprintf("done: %s: %s\n", api.Printable(truncate(result.Done)), message))
}

// addRequestFlags registers the same flags as addAdminFlags. The function that it returns only prepares an action: it
// checks the arguments, sets up the client, and returns the fields of the request.
func (t *tool) addRequestFlags() func(adminAction, []string) (map[string]string, error) {
	t.addDashboardFlags()
	by := t.flags.String("by", defaultActor(), "your `name`, shown to the affected holder and to the application that serves the dashboard")
	reason := t.flags.String("reason", "by quorumlock "+t.flags.Name(), "the reason, shown to the affected holder and to the application that serves the dashboard")
	return func(a adminAction, args []string) (map[string]string, error) {
		switch params := strings.ToUpper(strings.Join(a.params, " ")); {
		case len(args) < len(a.params):
			return nil, fmt.Errorf("%w: %s requires %s", errUsage, a.name, params)
		case len(args) > len(a.params):
			return nil, fmt.Errorf("%w: %s takes only %s", rejectArgs(args[len(a.params):]), a.name, params)
		}
		fields := map[string]string{"by": *by, "reason": *reason}
		for i, key := range a.params {
			fields[key] = args[i]
		}
		return fields, t.dashboardAPI.init()
	}
}

// members implements "quorumlock members", which lists the replicas or changes the membership.
func (t *tool) members() func(context.Context, []string) error {
	runAction := t.addAdminFlags()
	wait := t.flags.Duration("wait", 10*time.Minute, "wait at most this long for the change to be complete")
	yes := t.flags.Bool("yes", false, "remove a live replica without asking")
	return func(ctx context.Context, args []string) error {
		if len(args) == 0 {
			return firstError(t.dashboardAPI.init(), func() error { return t.showMembers(ctx) })
		}
		at := slices.IndexFunc(memberActions, func(a adminAction) bool { return a.name == args[0] })
		if at < 0 {
			return rejectArgs(args) // unknown subcommand
		}
		ctx, cancel := context.WithTimeout(ctx, *wait)
		defer cancel()
		// Only the first argument can be an existing member. A new replica has no name yet.
		if action := memberActions[at]; action.name != "add" && len(args) == 1+len(action.params) {
			id, err := t.resolveReplica(ctx, args[1])
			if err != nil {
				return err
			}
			args[1] = id
		}
		if args[0] == "remove" && len(args) == 2 && !*yes {
			if err := t.confirmRemoveLive(ctx, args[1]); err != nil {
				return err
			}
		}
		return runAction(ctx, memberActions[at], args[1:])
	}
}

// confirmRemoveLive asks the user for confirmation if the replica to remove appears to be alive: it is reachable, leads
// a group, or has sessions (those of a dead replica expire soon).
func (t *tool) confirmRemoveLive(ctx context.Context, id string) error {
	var c api.Cluster
	err := firstError(t.dashboardAPI.init(), func() error { return t.readMembers(ctx, &c) })
	at := slices.IndexFunc(c.Members, func(m api.Member) bool {
		return strconv.FormatUint(m.Replica, 10) == id && (m.Reachable != nil && *m.Reachable || len(m.Leads) > 0 || m.Sessions != nil && *m.Sessions > 0)
	})
	if err != nil || at < 0 {
		return err
	}
	m := c.Members[at]
	warning := fmt.Sprintf("Replica %s is alive (%s, %s holds). If you remove it, its process loses its holds, and cannot rejoin under this id.",
		id, formatRole(c, m), formatCount(m.Holds))
	if m.InstanceName != "" {
		warning = fmt.Sprintf("Replica %s on %s is alive (%s).", id, api.Printable(m.InstanceName), formatRole(c, m))
	}
	fmt.Fprint(t.errOut, warning, "\nRemove it? [y/N] ")
	answer := make(chan string, 1)
	go func() {
		line, err := bufio.NewReader(t.in).ReadString('\n')
		if err != nil {
			fmt.Fprintln(t.errOut) // stdin is closed, which counts as "no"
		}
		answer <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case reply := <-answer:
		if reply == "y" || reply == "yes" {
			return nil
		}
	case <-ctx.Done():
	}
	return errors.New("nothing was changed: answer y, or use -yes")
}

// performAction repeats the request for an action until the action is complete, and prints its progress. The dashboard
// responds within a few seconds, and repeating the request continues the same action.
func (t *tool) performAction(ctx context.Context, a adminAction, fields map[string]string) (api.Done, error) {
	body, err := json.Marshal(fields)
	if err != nil {
		return api.Done{}, err
	}
	for lastProgress := ""; ; {
		// The dashboard sets either result.Done, to the name of the completed action, or result.Waiting, to its progress.
		var result api.Done
		if err := t.dashboardAPI.tryEach(ctx, func(u *url.URL) error {
			return t.dashboardAPI.call(ctx, http.MethodPost, u, a.path, nil /* query */, "application/json", bytes.NewReader(body), &result)
		}); err != nil {
			if lastProgress != "" {
				err = fmt.Errorf("%w (%s)", err, lastProgress)
			}
			return api.Done{}, err
		}
		switch {
		case result.Waiting == "":
			return result, nil
		case progressMessage(result.Waiting) != lastProgress:
			lastProgress = progressMessage(result.Waiting)
			fmt.Fprintln(t.errOut, api.Printable(truncate(lastProgress)))
		}
	}
}

// progressMessage extracts what an unfinished change is waiting for. It strips the ErrUnfinished prefix, which is
// always present, and the dashboard's timeout error, which varies between responses.
func progressMessage(waiting string) string {
	_, progress, found := strings.Cut(waiting, quorumlock.ErrUnfinished.Error()+": ")
	if !found {
		return waiting
	}
	progress, _, _ = strings.Cut(progress, ": "+context.DeadlineExceeded.Error())
	progress, _, _ = strings.Cut(progress, ": quorumlock: ") // the library's timeout error
	return progress
}

// readMembers fetches cluster.json. It fails if the responding replica does not know the members yet.
func (t *tool) readMembers(ctx context.Context, c *api.Cluster) error {
	if err := t.dashboardAPI.get(ctx, "cluster.json", nil /* query */, c); err != nil {
		return err
	}
	if lacksID(c) {
		t.dashboardAPI.stale.Store(false) // no stale data is printed, so suppress the warning
		return fmt.Errorf("%s has no id yet, and knows no members: %s", cmp.Or(c.InstanceName, "the replica that answered"), c.Detail)
	}
	return nil
}

func (t *tool) showMembers(ctx context.Context) error {
	var c api.Cluster
	if err := t.readMembers(ctx, &c); err != nil {
		return err
	}
	c.Instances = slices.DeleteFunc(c.Instances, func(m api.Member) bool { return m.Replica == 0 })
	table := formatMembers(c, 9 /* nameColumn: scripts count the released columns */)
	return t.printResult(c.Members, table+formatWarnings("" /* prefix */, c.Warnings))
}

// formatMembers returns the table of instances, or else that of the replicas.
func formatMembers(c api.Cluster, nameColumn int) string {
	head, members := strings.Fields("REPLICA ADDRESS ZONE ROLE LEVEL SESSIONS HOLDS WAITS CLIENTS ERROR"), c.Members
	if len(c.Instances) > 0 {
		head, members = slices.Insert(head, nameColumn, "INSTANCE"), c.Instances
	}
	var rows []string
	for _, m := range members {
		var name []any
		if len(c.Instances) > 0 {
			if name = []any{m.InstanceName}; m.Reachable == nil {
				m.Trouble = cmp.Or(m.Trouble, "no recent contact")
			}
		} else if c.Instance { // an older release counts only for the replica, which holds nothing
			m.Sessions, m.Holds, m.Waits = nil, nil, nil
		}
		cells := []any{nonZero(m.Replica), m.Address, m.Zone, formatRole(c, m), formatLevel(m),
			formatCount(m.Sessions), formatCount(m.Holds), formatCount(m.Waits), formatCount(m.Clients), formatTrouble(m)}
		rows = append(rows, formatCells(slices.Insert(cells, nameColumn, name...)...))
	}
	return formatTable(strings.Join(head, "\t"), rows...)
}

// formatTrouble returns a member's error with its age, since a failed connection is remembered for a while.
func formatTrouble(m api.Member) string {
	switch {
	case m.Trouble == "":
		return ""
	case m.Reachable != nil && !*m.Reachable && !m.LastContact.IsZero():
		return fmt.Sprintf("last contact %s ago: %s", formatAge(m.LastContact), m.Trouble)
	case !m.TroubleAt.IsZero():
		return fmt.Sprintf("%s ago: %s", formatAge(m.TroubleAt), m.Trouble)
	}
	return m.Trouble
}

// formatRole returns a member's role in Raft.
func formatRole(c api.Cluster, m api.Member) string {
	switch {
	case m.Reachable != nil && !*m.Reachable:
		return "unreachable"
	case m.Replica == 0 && m.Reachable == nil:
		return "unknown"
	case m.Replica == 0:
		return "client"
	case len(m.Leads) > 0 && len(c.Groups) > 1:
		return "leader of " + strings.Trim(fmt.Sprint(m.Leads), "[]")
	case len(m.Leads) > 0:
		return "leader"
	case m.Voting && len(c.Instances) > 0 && !c.Ready: // it may lead
		return "voter"
	case m.Voting:
		return "follower"
	case m.NonVoting: // configured to stay a non-voter, unlike a new replica that is still catching up
		return "non-voter, never promoted"
	}
	return "non-voter"
}

// formatLevel returns the highest feature level (version of the cluster's feature set) that a member supports. During
// an upgrade it shows which members still run the old release.
func formatLevel(m api.Member) string { return cmp.Or(nonZero(m.MaxLevel), "unknown") }

func formatCount(n *int) string {
	if n == nil {
		return "unknown"
	}
	return fmt.Sprint(*n)
}
