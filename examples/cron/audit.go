package main

import (
	"fmt"
	"io"
	"slices"
	"time"
)

// The messages of the job, and of election.Cron.
const (
	msgRan     = "report written"
	msgFailed  = "run failed"
	msgSkipped = "runs skipped"
)

// A report is a record of a worker's log.
type report struct {
	Msg, Err             string
	Planned, First, Last time.Time
	Leader               int   // of the cluster, as the worker believes
	Worker               int   `json:"-"`
	Fatal                error `json:"-"` // the worker has exited, or its log is unreadable
}

func (r report) admitsMiss(planned time.Time) bool {
	return r.Msg == msgFailed && r.Planned.Equal(planned) || r.Msg == msgSkipped && !planned.Before(r.First) && !planned.After(r.Last)
}

// audit prints what became of so many planned times. It reports whether none ran twice, or was missed without a report.
func audit(w io.Writer, reports []report, first int64, ticks int) bool {
	var once, twice, reported, missed int
	ran, share := make(map[int64][]int), [workers]int{}
	for _, r := range reports {
		if tick := r.Planned.Unix(); r.Msg == msgRan {
			share[r.Worker-1]++
			if ran[tick] = append(ran[tick], r.Worker); len(ran[tick]) == 2 {
				twice++
				fmt.Fprintf(w, "        TWICE: the report for %s was written by workers %v\n", clockTime(r.Planned), ran[tick])
			}
		}
	}
	for tick := first; tick < first+int64(ticks); tick++ {
		switch n, planned := len(ran[tick]), time.Unix(tick, 0); {
		case n == 1:
			once++
		case n == 0 && slices.ContainsFunc(reports, func(r report) bool { return r.admitsMiss(planned) }):
			reported++
		case n == 0:
			missed++
			fmt.Fprintf(w, "        MISSED: nobody wrote the report for %s\n", clockTime(planned))
		}
	}
	fmt.Fprintf(w, "\nCount of the planned times from %s on\n", clockTime(time.Unix(first, 0)))
	fmt.Fprintf(w, "  planned        %3d\n  run once       %3d\n  run twice      %3d\n  logged as lost %3d\n  missed         %3d\n", ticks, once, twice, reported, missed)
	fmt.Fprintf(w, "  by worker      %v, with those before and after\n\n", share)
	if twice+missed > 0 || once == 0 {
		fmt.Fprintln(w, "The count FAILS.")
		return false
	}
	fmt.Fprintln(w, "The count HOLDS: through the death of the leader, each planned time had one run, or the log says why not.")
	return true
}
