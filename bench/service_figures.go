package main

import (
	"fmt"
	"slices"
	"strings"
)

// connectionsRow is the row of the Redis that has a connection for each client.
func connectionsRow(clients int, rate float64) key {
	return key{serviceJob, connectionsName, clients, 0, amount{rate: rate}.during(undisturbed)}
}

func (rs *rows) serviceFigures() (fs []figure) {
	for _, r := range rs.of(serviceJob) {
		what := fmt.Sprintf("%s, %d clients, %s", r.System, r.Callers, r.Where)
		add := func(name, text, unit, value string, g *goal) {
			fs = rs.plain(fs, name, text+what, unit, r.key(), value, g)
		}
		switch {
		case r.Where == clientsAtRest:
			add("", "processor time of all replicas for ", "% of a core", "cpu_percent", r.goal(most(5)))
			add("", "entries a second for ", "", "entries_per_s", r.goal(most(10)))
			add("", "memory of a replica for each of ", "bytes", "bytes_per_client", most(20_000))
		case r.Where == restAfterMix:
			add("service_rest_cpu_percent", "processor time of all replicas, ", "% of a core", "cpu_percent_total", most(10))
			add("service_descriptors_per_client", "descriptors at the replicas for each of ", "", "descriptors_per_client", most(5))
			add("", "descriptors at the replicas for each of ", "", "descriptors_per_client", least(1)) // with fewer, clients were disconnected
		case r.Where == highestRates:
			add("service_highest_quick_rate", "both p99 goals hold, ", "operations/s", "quick_per_s", nil)
			add("service_highest_sustained_rate", "all is done without an error, ", "operations/s", "sustained_per_s", nil)
		case r.Where == firstUse || r.Where == allConnect:
			add("", "time, ", "s", "all_s", nil)
			add("", "errors, ", "", "errors", most(0))
		case strings.HasSuffix(r.Where, overloadedTwice):
			fs = rs.stressFigures(fs, r, "service_overload", what, least(0.9))
		case strings.HasSuffix(r.Where, moreConnect):
			fs = rs.stressFigures(fs, r, "service_connect", what, least(0.9))
		default:
			fs = rs.loadFigures(fs, r, what)
		}
	}
	return fs
}

// loadFigures are those of an offered load. Rates above that of the goals only look for the limit.
func (rs *rows) loadFigures(fs []figure, r *row, what string) []figure {
	if r.System != quorumlockName {
		fs = rs.plain(fs, "", "acquire p99, "+what, "ms", r.key(), "p99_ms", nil)
		return rs.plain(fs, "", "processor time an operation, all processes, "+what, "µs", r.key(), "us_per_operation", nil)
	}
	where, fast := strings.CutPrefix(r.Where, ofFast)
	a, event, _ := parseWhere(where)
	rate := a.rate
	if rate > wantOperations {
		return fs
	}
	atGoal := where == amount{wantOperations, fastShare}.during(undisturbed)
	name := func(key string) string {
		if atGoal {
			return key
		}
		return ""
	}
	if fast && slices.Contains(deathEvents, event) {
		return rs.plain(fs, "", "longest acquire, "+what, "ms", r.key(), "max_ms", most(wantVacancyMs))
	}
	if fast {
		return rs.plain(fs, name("service_mix_fast_p99_ms"), "acquire p99, "+what, "ms", r.key(), "p99_ms", most(wantFastP99))
	}
	fs = rs.plain(fs, name("service_mix_done_share"), "share of the load done, "+what, "", r.key(), "done_share", least(wantDone))
	fs = rs.plain(fs, "", "sessions lost, "+what, "sessions", r.key(), "sessions_lost", most(0))
	p99Name, p99 := name("service_mix_p99_ms"), most(wantP99)
	if where == (amount{rate: rate}).during(undisturbed) {
		redis, _ := rs.value(connectionsRow(r.Callers, rate), "p99_ms")
		p99Name, p99 = "service_strict_p99_ms", most(max(wantP99, 9*redis))
	}
	fs = rs.plain(fs, p99Name, "acquire p99, "+what, "ms", r.key(), "p99_ms", p99)
	if atGoal {
		fs = rs.plain(fs, "service_mix_errors", "errors, "+what, "", r.key(), "errors", most(0))
		fs = rs.plain(fs, "service_mix_cpu_vs_redis_connections", "processor time an operation, all processes, to "+connectionsName+", "+what,
			"", r.key(), "cpu_vs_redis_connections", most(2))
	}
	return fs
}

// stressFigures are those of a load that the service is to survive, whatever the latency.
func (rs *rows) stressFigures(fs []figure, r *row, name, what string, ofPeak *goal) []figure {
	if strings.HasPrefix(r.Where, ofFast) {
		return fs
	}
	peak := key{r.Job, r.System, r.Callers, r.Locks, highestRates}
	rs.over(&fs, name+"_vs_peak", "goodput to the peak, "+what, r.key(), "operations_per_s", peak, "peak_per_s", ofPeak)
	return rs.survivalFigures(fs, r, name, what)
}

// survivalFigures say what an overload has cost, and how soon it was over.
func (rs *rows) survivalFigures(fs []figure, r *row, name, what string) []figure {
	fs = rs.plain(fs, name+"_sessions_lost", "sessions lost, "+what, "sessions", r.key(), "sessions_lost", most(0))
	fs = rs.plain(fs, name+"_fast_locks_lost", "fast locks lost, "+what, "locks", r.key(), "fast_locks_lost", most(0))
	fs = rs.plain(fs, name+"_refused_p99_ms", "p99 of a refusal, "+what, "ms", r.key(), "refused_p99_ms", nil)
	fs = rs.plain(fs, name+"_timed_out", "acquires that timed out, "+what, "", r.key(), "timed_out", nil)
	fs = rs.plain(fs, name+"_errors", "clients that could not connect, "+what, "", r.key(), "connect_errors", most(0))
	if r.Values["recovered"] == 0 {
		return rs.plain(fs, "", "latency returned to normal, "+what, "", r.key(), "recovered", least(1))
	}
	return rs.plain(fs, name+"_recovery_s", "time until latency is normal, "+what, "s", r.key(), "recovery_s", most(5))
}

// goal leaves out a goal of clients at rest that speaks of fewer than there are.
func (r *row) goal(g *goal) *goal {
	if r.Callers > wantClients {
		return nil
	}
	return g
}
