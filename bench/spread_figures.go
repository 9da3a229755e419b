package main

import (
	"fmt"
	"strings"
)

// spreadFigures reads the pods of a row from its callers, and the keys from its locks.
func (rs *rows) spreadFigures() (fs []figure) {
	var sizes []spreadSize
	for _, r := range rs.of(spreadJob) {
		if r.System == spreadName && r.Where == firstStart {
			sizes = append(sizes, spreadSize{pods: r.Callers, keys: r.Locks})
		}
	}
	for _, size := range sizes {
		fs = append(fs, rs.spreadIdleFigures(size)...)
		fs = append(fs, rs.spreadMemoryFigures(size)...)
		fs = append(fs, rs.spreadEventFigures(size)...)
	}
	if len(sizes) > 1 {
		fs = append(fs, rs.spreadScaleFigures(sizes[0], sizes[len(sizes)-1])...)
	}
	return fs
}

func (s spreadSize) row(system, where string) key {
	return key{spreadJob, system, s.pods, s.keys, where}
}

func (s spreadSize) String() string { return fmt.Sprintf("%d keys on %d pods", s.keys, s.pods) }

// figureName returns the name of a figure of this size in the JSON output.
func (s spreadSize) figureName(parts ...string) string {
	return fmt.Sprintf("spread_%d_%s", s.keys, underlined(strings.ReplaceAll(strings.Join(parts, "_"), " ", "_")))
}

func (rs *rows) spreadIdleFigures(s spreadSize) (fs []figure) {
	own := s.row(spreadName, "idle")
	fs = rs.plain(fs, s.figureName("idle_commands"), fmt.Sprintf("commands of an idle spread, %s", s), "commands", own, "commands", most(0))
	rs.over(&fs, s.figureName("idle_entries_vs_no_keys"), fmt.Sprintf("log entries of an idle spread, %s, to no keys", s),
		own, "entries_per_s", s.row(noKeysName, "idle"), "entries_per_s", nil)
	for _, role := range []string{atLeader, atFollower, atNonVoter} {
		rs.over(&fs, s.figureName("idle", role, "cpu_vs_no_keys"), fmt.Sprintf("processor time of an idle %s, %s, to no keys", role, s),
			s.row(spreadName, "idle, "+role), "cpu_percent", s.row(noKeysName, "idle, "+role), "cpu_percent", most(1.25))
	}
	return fs
}

func (rs *rows) spreadMemoryFigures(s spreadSize) (fs []figure) {
	without, hasBaseline := rs.value(s.row(noKeysName, atRest), "memory_mb")
	for _, system := range []string{spreadName, runsName} {
		with, ok := rs.value(s.row(system, atRest), "memory_mb")
		if ok && hasBaseline && with > without { // a few keys take less than the noise
			fs = append(fs, figure{key: s.figureName(system, "kb_per_key"), what: fmt.Sprintf("memory for each key in all pods together, %s, %s", s, system),
				value: (with - without) * 1000 / float64(s.keys), unit: "kB"})
		}
	}
	return fs
}

func (rs *rows) spreadEventFigures(s spreadSize) (fs []figure) {
	for _, event := range []string{firstStart, rollingUpdate, failover} {
		own := s.row(spreadName, event)
		fs = rs.plain(fs, s.figureName(event, "keys_difference"), fmt.Sprintf("largest difference in keys between pods after a %s, %s", event, s),
			"keys", own, "keys_difference", most(1))
		fs = rs.plain(fs, s.figureName(event, "overlapping_terms"), fmt.Sprintf("overlapping terms in a %s, %s", event, s),
			"terms", own, "overlapping_terms", most(0))
		if event != firstStart {
			rs.over(&fs, s.figureName(event, "pause_p50_vs_run"), fmt.Sprintf("pause p50 in a %s, %s, to one Run for each key", event, s),
				own, "pause_p50_ms", s.row(runsName, event), "pause_p50_ms", nil)
		}
	}
	fs = rs.plain(fs, s.figureName("update_moves_per_key"), fmt.Sprintf("moves of each key in a rolling update, %s", s),
		"moves", s.row(spreadName, rollingUpdate), "terms_per_key", most(1))
	const defaultTTLMillis = 10_000
	return rs.plain(fs, s.figureName("failover_pause_max_ms"), fmt.Sprintf("longest pause in a failover, %s", s),
		"ms", s.row(spreadName, failover), "pause_max_ms", most(defaultTTLMillis))
}

// spreadScaleFigures compare commands too, since batching and heartbeats could hide a growing cost among the entries.
// They leave out the failover, which moves a different share of the keys at each size.
func (rs *rows) spreadScaleFigures(small, large spreadSize) (fs []figure) {
	for _, event := range []string{firstStart, rollingUpdate} {
		for _, cost := range []string{"entries", "commands"} {
			rs.over(&fs, large.figureName(event, cost, "vs_small"), fmt.Sprintf("%s for each key in a %s, %s, to %s", cost, event, large, small),
				large.row(spreadName, event), cost+"_per_key", small.row(spreadName, event), cost+"_per_key", most(1.5))
		}
	}
	return fs
}
