package metrics

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/quorumlock/quorumlock"
)

// A spread may have 100,000 keys, so its series have only its prefix as a label. The exception, spreadDeadlyKey, names one key.
var (
	spreadKeys           = &namedFamily{"spread_keys", prometheus.GaugeValue, "Keys in this process's list for election.Spread."}
	spreadKeysHeld       = &namedFamily{"spread_keys_held", prometheus.GaugeValue, "Keys of a spread whose lock this process holds, including failing keys."}
	spreadKeysFailing    = &namedFamily{"spread_keys_failing", prometheus.GaugeValue, "Keys of a spread whose function has failed in this process and has not run for long since, or that wait here because processes died running them."}
	spreadKeysLeaderless = &namedFamily{"spread_keys_leaderless", prometheus.GaugeValue, "Keys in this process's list that no process of the spread has held for some seconds, including keys whose lock something else holds."}
	spreadDeadlyKey      = &namedFamily{"spread_deadly_key", prometheus.GaugeValue, "1 for a key of this process that three or more processes have died soon after starting; of several, the one with the most deaths. Otherwise absent."}
	spreadListFailing    = &namedFamily{"spread_list_failing", prometheus.GaugeValue, "1 if this process's last call for the list of keys has failed, hangs or was refused."}
	spreadFailures       = &namedFamily{"spread_failures_total", prometheus.CounterValue, "Terms of a spread's keys in this process that were lost, or that an error or a panic of the function ended."}
)

func collectSpreads(out chan<- prometheus.Metric, spreads map[string]quorumlock.SpreadStats, probe *labelProbe) {
	for prefix, s := range spreads {
		emit := func(f *namedFamily, value float64) {
			out <- namedSeries{family: f, probe: probe, name: prefix, value: value}
		}
		emit(spreadKeys, float64(s.Keys))
		emit(spreadKeysHeld, float64(s.Leading))
		emit(spreadKeysFailing, float64(s.Failing))
		emit(spreadKeysLeaderless, float64(s.Leaderless))
		emit(spreadListFailing, boolToFloat(s.ListFailing))
		emit(spreadFailures, float64(s.Failures))
		if s.DeadlyKey != "" {
			out <- namedSeries{family: spreadDeadlyKey, probe: probe, name: prefix, key: s.DeadlyKey, value: 1}
		}
	}
}
