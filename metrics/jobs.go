package metrics

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/quorumlock/quorumlock"
)

var (
	jobLastSuccess  = &namedFamily{"job_last_success_timestamp_seconds", prometheus.GaugeValue, "End of a job's last successful run in any process, as far as this one knows."}
	jobDue          = &namedFamily{"job_due_timestamp_seconds", prometheus.GaugeValue, "Planned time of the run that a job waits for, as far as this process knows; in the past while the job is overdue."}
	jobLastDuration = &namedFamily{"job_last_duration_seconds", prometheus.GaugeValue, "Duration of this process's last attempt to run a job."}
	jobFailures     = &namedFamily{"job_failures_total", prometheus.CounterValue, "Attempts to run a job that failed in this process, and runs that it found abandoned by another."}
	jobSkips        = &namedFamily{"job_skips_total", prometheus.CounterValue, "Planned runs that this process found missed, and that will not be made up."}
	jobLastFailure  = &namedFamily{"job_last_failure_timestamp_seconds", prometheus.GaugeValue, "When a run of a job last failed with no retry left, in any process; 0 if this process knows of no such run."}
	jobLastSkip     = &namedFamily{"job_last_skip_timestamp_seconds", prometheus.GaugeValue, "When a missed run was last found in any process, as far as this one knows; 0 if never."}
	jobLastUnknown  = &namedFamily{"job_last_unknown_timestamp_seconds", prometheus.GaugeValue, "Planned time of the last run that this process found without a record, and that may have happened; 0 if none."}

	electionLeading  = &namedFamily{"election_leading", prometheus.GaugeValue, "1 if this process leads an election of election.Run."}
	electionFailures = &namedFamily{"election_failures_total", prometheus.CounterValue, "Terms of this process that were lost, or that an error of the function or the health check ended."}
)

var namedFamilies = []*namedFamily{
	jobLastSuccess, jobDue, jobLastDuration, jobFailures, jobSkips, jobLastFailure, jobLastSkip, jobLastUnknown,
	electionLeading, electionFailures,
	spreadKeys, spreadKeysHeld, spreadKeysFailing, spreadKeysLeaderless, spreadDeadlyKey, spreadListFailing, spreadFailures,
}

func collectJobsAndElections(out chan<- prometheus.Metric, s *quorumlock.Stats, probe *labelProbe) {
	emit := func(f *namedFamily, name string, value float64) {
		out <- namedSeries{family: f, probe: probe, name: name, value: value}
	}
	for name, j := range s.Jobs {
		if !j.LastSuccess.IsZero() {
			emit(jobLastSuccess, name, float64(j.LastSuccess.Unix()))
		}
		if !j.Due.IsZero() {
			emit(jobDue, name, float64(j.Due.Unix()))
		}
		if j.LastDuration > 0 {
			emit(jobLastDuration, name, j.LastDuration.Seconds())
		}
		emit(jobFailures, name, float64(j.Failures))
		emit(jobSkips, name, float64(j.Skips))
		// These series always exist, so that the alert rules can recognize an earlier release by their absence.
		emit(jobLastFailure, name, unixOrZero(j.LastFailure))
		emit(jobLastSkip, name, unixOrZero(j.LastSkip))
		emit(jobLastUnknown, name, unixOrZero(j.LastUnknown))
	}
	for name, e := range s.Elections {
		emit(electionLeading, name, boolToFloat(e.Leading))
		emit(electionFailures, name, float64(e.Failures))
	}
}

func unixOrZero(t time.Time) float64 {
	if t.IsZero() {
		return 0
	}
	return float64(t.Unix())
}
