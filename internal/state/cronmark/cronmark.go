// Package cronmark has the names of the marks, which are the further registers that election.Cron stores beside a job's own.
// Reads and restores need only these names. Package cron gives the marks their meaning.
package cronmark

import (
	"slices"
	"strings"

	"github.com/quorumlock/quorumlock/locktype"
)

// The suffixes of a job's marks. Clusters and backups store them, so they must not change.
const (
	Prefix    = "#cron-"
	Schedule  = Prefix + "schedule"  // a cron.Registration
	Succeeded = Prefix + "succeeded" // the planned time of the last run that succeeded
	Failed    = Prefix + "failed"    // the planned time of the last run that failed
	Attempt   = Prefix + "attempt"   // a cron.Attempt
	Request   = Prefix + "request"   // the number of the last run that an operator has requested, from cron.RequestTick
)

// A job can run without its optional marks. Their suffixes end in Schedule, so that the releases that do not know them
// take them for the registrations of jobs without a run, and do not list them.
const (
	Loss     = Prefix + "lost" + Schedule     // cron.Losses
	Upcoming = Prefix + "upcoming" + Schedule // a cron.Registration for all of the next planned times
)

// IsOptional reports whether a register's name, or a suffix alone, is that of an optional mark.
func IsOptional(name string) bool {
	return strings.HasSuffix(name, Loss) || strings.HasSuffix(name, Upcoming)
}

// marks begins with the optional marks, which Cut must try before Schedule. The registration is next: left over
// alone, it would make all runs since then look missed.
var marks = [...]string{Loss, Upcoming, Schedule, Attempt, Failed, Succeeded, Request}

// NamesOf returns the names of a job's marks in a list of registers, in the order in which to delete them.
func NamesOf(job string, registers []locktype.JobInfo) (names []string) {
	for _, mark := range marks {
		if slices.ContainsFunc(registers, func(r locktype.JobInfo) bool { return r.Name == job+mark }) {
			names = append(names, job+mark)
		}
	}
	return names
}

// Cut splits the name of a register into its job and the suffix of its mark, which is empty if it is no mark.
func Cut(name string) (job, mark string) {
	for _, mark := range marks {
		if job, ok := strings.CutSuffix(name, mark); ok {
			return job, mark
		}
	}
	return name, ""
}
