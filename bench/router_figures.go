package main

import (
	"fmt"
	"strings"
)

// routerFigures reads the keys of a row from its locks.
func (rs *rows) routerFigures() (fs []figure) {
	for _, r := range rs.of(routerJob) {
		name := fmt.Sprintf("router_%d_%d_%s", r.Locks, r.Callers, strings.NewReplacer(", ", "_", " ", "_").Replace(r.Where))
		what := fmt.Sprintf("%s, %d keys, %d callers", r.Where, r.Locks, r.Callers)
		switch {
		case r.Where == routerMemory:
			fs = rs.plain(fs, fmt.Sprintf("router_%d_bytes_per_key", r.Locks), fmt.Sprintf("memory of a router for each of %d keys", r.Locks),
				"bytes", r.key(), "bytes_per_key", nil)
		case r.Where == withoutSockets:
			if added := r.Values["routed_cpu_us"] - r.Values["direct_cpu_us"]; added > 0 { // or it is less than the noise
				fs = append(fs, figure{key: name + "_added_us", what: "CPU time that the router adds, " + what, value: added, unit: "µs", goal: most(5)})
			}
		case strings.HasPrefix(r.Where, forwarded.name):
			fs = rs.plain(fs, name+"_cpu_vs_plain", "CPU time, "+what+", to a plain proxy", "", r.key(), "cpu_us_ratio", most(1.2))
			fs = rs.plain(fs, name+"_p50_vs_plain", "p50, "+what+", to a plain proxy", "", r.key(), "p50_ms_ratio", most(1.2))
		}
	}
	return fs
}
