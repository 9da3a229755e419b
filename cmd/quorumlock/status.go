package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/cluster/health"
)

// A replicaStatus is one replica's view of the cluster, or the error from querying that replica.
type replicaStatus struct {
	URL string `json:"url"`
	*api.Cluster
	Error string `json:"error,omitempty"`
	// The error is a response that denies access: 401, 403 or 421.
	Refused bool `json:"refused,omitempty"`
	// The other queried URLs that are known to belong to a different cluster.
	OtherClusters []string `json:"otherClusters,omitempty"`

	failure string // the words for Error in the table
}

// status implements "quorumlock status", which queries every dashboard. It prints the work that fails, and then each
// replica's view of the cluster.
func (t *tool) status() func(context.Context, []string) error {
	t.addDashboardFlags()
	return func(ctx context.Context, args []string) error {
		if err := firstError(rejectArgs(args), t.dashboardAPI.init); err != nil {
			return err
		}
		all := make([]replicaStatus, len(t.dashboardAPI.endpoints))
		var wg sync.WaitGroup
		for i, u := range t.dashboardAPI.endpoints {
			wg.Go(func() { // concurrently, so that a replica that is down delays no other
				all[i] = replicaStatus{URL: u.Redacted(), Cluster: new(api.Cluster)}
				if err := t.dashboardAPI.getFrom(ctx, u, "cluster.json", nil /* query */, all[i].Cluster); err != nil {
					all[i] = replicaStatus{URL: u.Redacted(), Error: err.Error(), Refused: isRefused(err), failure: describeFailure(err)}
				}
			})
		}
		wg.Wait()
		fillOtherClusters(all)
		return cmp.Or(t.printResult(all, formatStatus(all)), checkSingleCluster(all), healthError(all))
	}
}

// healthError returns nil if every replica reports "ok". Otherwise it returns an exitError with exitDegraded if any
// replica can still grant locks, and with exitFailed if none can.
func healthError(all []replicaStatus) error {
	anyCanLock, allOK := false, true
	for _, s := range all {
		anyCanLock = anyCanLock || s.Cluster != nil && isReadyWithQuorum(s.Cluster)
		allOK = allOK && s.Cluster != nil && s.Health == "ok"
	}
	switch {
	case allOK:
		return nil
	case anyCanLock:
		return &exitError{exitDegraded, nil}
	}
	return &exitError{exitFailed, nil}
}

// isReadyWithQuorum reports whether a response comes from a process that is ready and has reached a quorum.
func isReadyWithQuorum(c *api.Cluster) bool {
	return c.Health == "ok" || c.Health == "degraded" || c.Health == "critical"
}

// lacksID reports whether a response comes from a replica that started with an empty directory and has no ID yet.
// c.Detail gives the reason.
func lacksID(c *api.Cluster) bool { return c.Replica == 0 && len(c.Members) == 0 && c.Detail != "" }

func formatStatus(all []replicaStatus) string {
	var rows, groups []string
	var best api.Cluster // the response from which the tables of the whole cluster come
	for _, s := range all {
		if s.Cluster == nil {
			rows = append(rows, formatCells(s.URL, "", s.failure))
			continue
		}
		if viewRank(s.Cluster) > viewRank(&best) {
			best = *s.Cluster
		}
		row := formatCells(s.URL, cmp.Or(nameOrID(s.InstanceName, s.Replica), "no id"), s.Health)
		if !lacksID(s.Cluster) {
			leader := "below"
			if len(s.Groups) == 1 {
				leader, _, _ = strings.Cut(formatGroup(s.Groups[0], s.Instance), "\t")
			}
			row += "\t" + leader
			for i, g := range s.Groups {
				groups = append(groups, formatCells(s.URL, i, formatQuorum(g))+"\t"+formatGroup(g, s.Instance))
			}
		}
		rows = append(rows, row)
	}
	process := "REPLICA"
	if best.InstanceName != "" {
		process = "INSTANCE"
	}
	text := formatFailingWork(all) + formatTable("URL\t"+process+"\tHEALTH\tLEADER", rows...)
	text += formatWarnings("different clusters: ", otherClusterWarnings(all))
	warnings, details := statusWarnings(all)
	text += formatWarnings("" /* prefix */, warnings)
	text += formatNextSteps(all)
	for _, line := range details {
		text += "details: " + api.Printable(line) + "\n"
	}
	if best.Ready && best.Voters == 1 && len(best.Instances) > 1 {
		text += fmt.Sprintf("note: only 1 of %d instances votes, so locking stops if the voter crashes", len(best.Instances))
		if best.Health == "ok" { // otherwise waiting does not help
			text += ". The cluster gets three voters once three instances have run for a minute"
		}
		text += "\n"
	}
	if len(best.Instances) > 0 {
		text += "\n" + formatMembers(best, 0 /* nameColumn */)
	}
	if len(best.Slots) > 0 {
		text += "\n" + formatSlots(best.Slots)
	}
	if lines := formatSecretCounts(all, best.Instances); lines != "" {
		text += "\n" + lines
	}
	if lines := formatPeerAuthentication(all); lines != "" {
		text += "\n" + lines
	}
	if len(groups) > 0 {
		text += "\n" + formatTable("URL\tGROUP\tQUORUM\tLEADER\tTERM\tAPPLIED\tLOCKS\tTOKEN", groups...)
	}
	return text
}

// viewRank is the higher the more a response tells of the whole cluster.
func viewRank(c *api.Cluster) (rank int) {
	for _, knows := range []bool{isReadyWithQuorum(c), len(c.Members) > 0, len(c.Instances) > 0, len(c.Slots) > 0} {
		if knows {
			rank++
		}
	}
	return rank
}

// formatGroup returns the cells for a Raft group. It leaves out what an instance does not know.
func formatGroup(g api.Group, isInstance bool) string {
	if !isInstance {
		return formatCells(g.Leader, g.Term, g.Applied, g.Locks, g.Token)
	}
	state := formatCells("", "", "")
	if g.Applied != 0 {
		state = formatCells(g.Applied, g.Locks, g.Token)
	}
	return formatCells(nameOrID(g.LeaderName, g.Leader), nonZero(g.Term)) + "\t" + state
}

// formatQuorum describes a group's quorum in the same words as the dashboard's cluster page.
func formatQuorum(g api.Group) string {
	if g.Majority {
		return "available"
	}
	return "lost"
}

// statusWarnings returns the errors, health problems and warnings of all replicas. A message that several replicas report
// appears once. The details of the health problems are separate, since they come after the next steps.
func statusWarnings(all []replicaStatus) (lines, details []string) {
	var order []string
	kind, text, reportedBy := "replica", make(map[string]string), make(map[string][]string)
	for _, s := range all {
		if s.Cluster == nil {
			lines = append(lines, s.failure+": "+s.Error)
			continue
		}
		if s.InstanceName != "" {
			kind = "instance"
		}
		summary := health.Parse(s.Detail) // its step is also in s.NextStep
		warnings := health.OtherWarnings(s.Detail, s.Warnings)
		for i, message := range append([]string{summary.Problem}, warnings...) {
			key, name := message, nameOrID(s.InstanceName, s.Replica)
			if i == 0 && (s.Health == "degraded" || s.Health == "critical") {
				key = s.Health // replicas describe the same problem, but sampled at different times
			}
			isNewProblem := i == 0 && reportedBy[key] == nil
			if isNewProblem && summary.Details != "" && !slices.Contains(details, summary.Details) {
				details = append(details, summary.Details)
			}
			switch {
			case message == "":
			case name == "":
				lines = append(lines, s.URL+": "+message)
			case reportedBy[key] == nil:
				order, text[key], reportedBy[key] = append(order, key), message, []string{name}
			default:
				reportedBy[key] = append(reportedBy[key], name)
			}
		}
	}
	for _, key := range order {
		label := kind
		if len(reportedBy[key]) > 1 {
			label += "s"
		}
		lines = append(lines, fmt.Sprintf("%s %s: %s", label, strings.Join(reportedBy[key], " "), text[key]))
	}
	return lines, details
}

// groupURLs returns the distinct values that the replicas report in one field, in order, and the URLs that report each.
func groupURLs(all []replicaStatus, field func(replicaStatus) string) (values []string, urls map[string][]string) {
	urls = make(map[string][]string)
	for _, s := range all {
		if s.Cluster == nil || field(s) == "" {
			continue
		}
		value := field(s)
		if urls[value] == nil {
			values = append(values, value)
		}
		urls[value] = append(urls[value], s.URL)
	}
	return values, urls
}

// formatNextSteps returns each distinct next step once, with a replica that advises it unless all do.
func formatNextSteps(all []replicaStatus) (text string) {
	steps, advisers := groupURLs(all, func(s replicaStatus) string { return s.NextStep })
	for _, step := range steps {
		where := ""
		if len(steps) > 1 || len(advisers[step]) < len(all) { // a step may speak of "this replica"
			where = ", says " + advisers[step][0]
		}
		text += fmt.Sprintf("next step%s: %s\n", api.Printable(where), api.Printable(truncate(step)))
	}
	return text
}

// formatWarnings puts each warning on its own line, after prefix.
func formatWarnings(prefix string, warnings []string) string {
	var b strings.Builder
	for _, w := range warnings {
		fmt.Fprintln(&b, "warning:", prefix+api.Printable(w))
	}
	return b.String()
}

// formatSlots returns the table of the fast tier's slots.
func formatSlots(slots []api.Slot) string {
	var rows []string
	for _, slot := range slots {
		counts := []any{slot.Names, slot.Holds, slot.Waits}
		if slot.Error != "" {
			counts = []any{"unknown", "unknown", "unknown"}
		}
		rows = append(rows, formatCells(append([]any{slot.Slot, nameOrID(slot.InstanceName, slot.Owner), formatAge(slot.Since)}, counts...)...))
	}
	return formatTable("FAST-TIER SLOT\tOWNER\tOWNED FOR\tLOCKS\tHOLDS\tWAITS", rows...)
}
