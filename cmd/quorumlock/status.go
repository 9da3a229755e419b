package main

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"sync"

	"github.com/quorumlock/quorumlock/dashboard/api"
)

// A replicaStatus is one replica's view of the cluster, or the error from querying that replica.
type replicaStatus struct {
	URL string `json:"url"`
	*api.Cluster
	Error string `json:"error,omitempty"`
	// The other queried URLs that are known to belong to a different cluster.
	OtherClusters []string `json:"otherClusters,omitempty"`
}

// status implements "quorumlock status", which queries every dashboard and prints each replica's view of the cluster.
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
					all[i].Cluster, all[i].Error = nil, err.Error()
					return
				}
				normalizeCluster(all[i].Cluster)
			})
		}
		wg.Wait()
		fillOtherClusters(all)
		show := func() error { return t.showStatus(all) }
		if t.json {
			show = func() error { return t.printJSON(all) }
		}
		return firstError(show(), func() error { return cmp.Or(checkSingleCluster(all), healthError(all)) })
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

func (t *tool) showStatus(all []replicaStatus) error {
	var rows, groups []string
	for _, s := range all {
		if s.Cluster == nil {
			rows = append(rows, formatCells(s.URL, "", "no answer"))
			continue
		}
		if lacksID(s.Cluster) {
			rows = append(rows, formatCells(s.URL, "no id", s.Health))
			continue
		}
		rows = append(rows, formatCells(append([]any{s.URL, s.Replica, s.Health}, singleGroupCells(s.Groups)...)...))
		for i, g := range s.Groups {
			if len(s.Groups) > 1 {
				groups = append(groups, formatCells(s.URL, i, formatQuorum(g), g.Leader, g.Term, g.Applied, g.Locks, g.Token))
			}
		}
	}
	err := t.printTable("URL\tREPLICA\tHEALTH\tLEADER\tTERM\tAPPLIED\tLOCKS\tTOKEN", rows...)
	if err == nil {
		err = firstError(t.warn("different clusters: ", otherClusterWarnings(all)), func() error { return t.printWarnings(all) })
	}
	if err == nil {
		err = t.printNextSteps(all)
	}
	if err == nil && len(groups) > 0 {
		err = t.printTable("\nURL\tGROUP\tQUORUM\tLEADER\tTERM\tAPPLIED\tLOCKS\tTOKEN", groups...)
	}
	return firstError(err, func() error { return t.printSlots(all) })
}

// singleGroupCells returns the table cells for a cluster's only Raft group, the last of which is the latest fencing
// token that the group granted. With several groups it returns placeholders, and a second table shows each group.
func singleGroupCells(groups []api.Group) []any {
	if len(groups) != 1 {
		return []any{"below", "below", "below", "below", "below"}
	}
	g := groups[0]
	return []any{g.Leader, g.Term, g.Applied, g.Locks, g.Token}
}

// formatQuorum describes a group's quorum in the same words as the dashboard's cluster page.
func formatQuorum(g api.Group) string {
	if g.Majority {
		return "available"
	}
	return "lost"
}

// printWarnings prints the errors, health details and warnings of all replicas. A message that several replicas report
// is printed once.
func (t *tool) printWarnings(all []replicaStatus) error {
	var order []string
	text, reportedBy := make(map[string]string), make(map[string]string)
	add := func(key, message string, replica uint64) {
		if reportedBy[key] == "" {
			order, text[key] = append(order, key), message
		}
		reportedBy[key] += fmt.Sprintf(" %d", replica)
	}
	for _, s := range all {
		if s.Cluster == nil {
			if err := t.warn("no answer: ", []string{s.Error}); err != nil {
				return err
			}
			continue
		}
		if lacksID(s.Cluster) {
			if err := t.warn(s.URL+": ", append([]string{s.Detail}, s.Warnings...)); err != nil {
				return err
			}
			continue
		}
		key := s.Detail
		if s.Health == "degraded" || s.Health == "critical" {
			key = s.Health // replicas describe the same problem, but sampled at different times
		}
		if s.Detail != "" {
			add(key, s.Detail, s.Replica)
		}
		for _, w := range s.Warnings {
			add(w, w, s.Replica)
		}
	}
	for _, key := range order {
		label := "replica"
		if strings.Count(reportedBy[key], " ") > 1 {
			label = "replicas"
		}
		if err := t.warn(label+reportedBy[key]+": ", []string{text[key]}); err != nil {
			return err
		}
	}
	return nil
}

// printNextSteps prints each distinct next step once, with a replica that advises it unless all do.
func (t *tool) printNextSteps(all []replicaStatus) error {
	var steps []string
	advisers := make(map[string][]string) // their URLs, by step
	for _, s := range all {
		if s.Cluster == nil || s.NextStep == "" {
			continue
		}
		if advisers[s.NextStep] == nil {
			steps = append(steps, s.NextStep)
		}
		advisers[s.NextStep] = append(advisers[s.NextStep], s.URL)
	}
	for _, step := range steps {
		where := ""
		if len(steps) > 1 || len(advisers[step]) < len(all) { // a step may speak of "this replica"
			where = ", says " + advisers[step][0]
		}
		if _, err := fmt.Fprintf(t.out, "next step%s: %s\n", api.Printable(where), api.Printable(truncate(step))); err != nil {
			return err
		}
	}
	return nil
}

// warn prints each warning on its own line, after prefix.
func (t *tool) warn(prefix string, warnings []string) error {
	for _, w := range warnings {
		if _, err := fmt.Fprintln(t.out, "warning:", prefix+api.Printable(w)); err != nil {
			return err
		}
	}
	return nil
}

// printSlots prints the slots of the fast tier. That tier consists of the unreplicated locks, whose names begin with
// "fast/", and a slot is one partition of those names. All replicas report the same slots, so printSlots uses the first
// that reports any.
func (t *tool) printSlots(all []replicaStatus) error {
	for _, s := range all {
		if s.Cluster == nil || len(s.Slots) == 0 {
			continue
		}
		var rows []string
		for _, slot := range s.Slots {
			counts := []any{slot.Names, slot.Holds, slot.Waits}
			if slot.Error != "" {
				counts = []any{"unknown", "unknown", "unknown"}
			}
			rows = append(rows, formatCells(append([]any{slot.Slot, slot.Owner, formatAge(slot.Since)}, counts...)...))
		}
		return t.printTable("\nFAST-TIER SLOT\tOWNER\tOWNED FOR\tLOCKS\tHOLDS\tWAITS", rows...)
	}
	return nil
}
