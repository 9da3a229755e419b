package metrics

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/quorumlock/quorumlock"
)

// The label is "name", because Prometheus sets "job" to the scrape job.
var (
	jobLastSuccess  = desc("job_last_success_timestamp_seconds", "End of a job's last successful run in any process, as far as this one knows.", "name")
	jobDue          = desc("job_due_timestamp_seconds", "Planned time of the run that a job waits for, as far as this process knows; in the past while the job is overdue.", "name")
	jobLastDuration = desc("job_last_duration_seconds", "Duration of this process's last attempt to run a job.", "name")
	jobFailures     = desc("job_failures_total", "Attempts to run a job that failed in this process, and runs that it found abandoned by another.", "name")
	jobSkips        = desc("job_skips_total", "Planned runs that this process found missed, and that will not be made up.", "name")

	electionLeading  = desc("election_leading", "1 if this process leads an election of election.Run.", "name")
	electionFailures = desc("election_failures_total", "Terms of this process that were lost, or that an error of the function or the health check ended.", "name")
)

func collectJobsAndElections(out chan<- prometheus.Metric, s *quorumlock.Stats) {
	for name, j := range s.Jobs {
		collectTime(out, jobLastSuccess, j.LastSuccess, name)
		collectTime(out, jobDue, j.Due, name)
		if j.LastDuration > 0 {
			out <- prometheus.MustNewConstMetric(jobLastDuration, prometheus.GaugeValue, j.LastDuration.Seconds(), name)
		}
		out <- prometheus.MustNewConstMetric(jobFailures, prometheus.CounterValue, float64(j.Failures), name)
		out <- prometheus.MustNewConstMetric(jobSkips, prometheus.CounterValue, float64(j.Skips), name)
	}
	for name, e := range s.Elections {
		out <- prometheus.MustNewConstMetric(electionLeading, prometheus.GaugeValue, boolToFloat(e.Leading), name)
		out <- prometheus.MustNewConstMetric(electionFailures, prometheus.CounterValue, float64(e.Failures), name)
	}
}
