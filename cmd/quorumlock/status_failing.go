package main

import (
	"fmt"
	"slices"

	"github.com/quorumlock/quorumlock/dashboard/api"
)

// formatFailingWork returns the part of "quorumlock status" about the application's work that fails, or "" if none does.
func formatFailingWork(all []replicaStatus) string {
	f, isStale := pickFailing(all)
	if f == nil {
		return ""
	}
	text := ""
	if len(f.Elections) > 0 {
		var rows []string
		for _, e := range f.Elections {
			e.Stale = isStale
			rows = append(rows, formatFailingRow(e))
		}
		text += formatFailingTable("Keys and singletons that do not run", f.ElectionCount, failingHead, rows, "failing", "election")
	}
	if len(f.Jobs) > 0 {
		var rows []string
		for _, j := range f.Jobs {
			j.Stale = isStale
			rows = append(rows, formatCells(shellQuote(j.Name))+"\t"+formatJobState(j))
		}
		text += formatFailingTable("Jobs that need attention", f.JobCount, "NAME\t"+jobStateHead, rows, "jobs", "job")
	}
	if f.Error != "" {
		text += formatWarnings("not all work that fails may be listed: ", []string{f.Error}) + "\n"
	}
	return text
}

// formatFailingTable returns the first rows of total, and names the commands that show all of them and one of them.
func formatFailingTable(title string, total int, head string, rows []string, listCommand, showCommand string) string {
	more := ""
	if total > len(rows) {
		more = fmt.Sprintf("These are the first %d. quorumlock %s lists all. ", len(rows), listCommand)
	}
	return fmt.Sprintf("%s: %d\n%s%squorumlock %s NAME gives the next step.\n\n", title, total, formatTable(head, rows...), more, showCommand)
}

// pickFailing returns the best account of the work that fails. All processes with a quorum give the same, except those of
// an earlier release, which give none.
func pickFailing(all []replicaStatus) (best *api.Failing, isStale bool) {
	hasQuorum := func(s replicaStatus) bool { return s.Cluster != nil && isReadyWithQuorum(s.Cluster) }
	isStale = !slices.ContainsFunc(all, hasQuorum)
	for _, s := range all {
		if s.Cluster == nil || s.Failing == nil || !isStale && !hasQuorum(s) {
			continue
		}
		if best == nil || best.Error != "" && s.Failing.Error == "" {
			best = s.Failing
		}
	}
	return best, isStale
}
