package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// A row is what one job measured on one system, at one size.
type row struct {
	Job     string
	System  string
	Callers int    // 0 where it says nothing
	Locks   int    // held; 0 where it says nothing
	Where   string // at which replica, or how
	Rounds  int    // of which the values are the medians
	Note    string
	Values  map[string]float64 // what was measured, and nothing else
}

// key is what distinguishes rows.
type key struct {
	job, system    string
	callers, locks int
	where          string
}

func (r *row) key() key { return key{r.Job, r.System, r.Callers, r.Locks, r.Where} }

// size describes the load of a row.
func (r *row) size() string {
	size := r.Where
	if r.Locks > 0 {
		size = fmt.Sprintf("%d locks %s", r.Locks, size)
	}
	if r.Callers > 0 {
		size = fmt.Sprintf("%d callers %s", r.Callers, size)
	}
	return strings.TrimSpace(size)
}

// MarshalJSON makes one flat object: what was not measured is not in it.
func (r row) MarshalJSON() ([]byte, error) {
	flat := map[string]any{"job": r.Job, "system": r.System}
	if r.Callers > 0 {
		flat["callers"] = r.Callers
	}
	if r.Locks > 0 {
		flat["locks"] = r.Locks
	}
	if r.Where != "" {
		flat["where"] = r.Where
	}
	if r.Rounds > 0 {
		flat["rounds"] = r.Rounds
	}
	if r.Note != "" {
		flat["note"] = r.Note
	}
	for name, v := range r.Values {
		flat[name] = v
	}
	return json.Marshal(flat)
}

// rows collects rounds and makes them rows.
type rows struct {
	list    []*row
	rounds  map[key]map[string][]float64
	invalid []absence // values that checkValue rejected: errors of the run

	comparisons []figure // with the baseline
}

// add notes one round of a row. The row's place is that of its first round, and
// its values are the medians of all rounds, or the maximum for losses and errors. A value that is invalid in any round is
// left out: the median of the remaining rounds would be biased.
func (rs *rows) add(r row) {
	if rs.rounds == nil {
		rs.rounds = make(map[key]map[string][]float64)
	}
	values := rs.rounds[r.key()]
	if values == nil {
		values = make(map[string][]float64)
		rs.rounds[r.key()] = values
		first := r
		first.Values, first.Rounds = make(map[string]float64), 0
		rs.list = append(rs.list, &first)
	}
	kept := rs.find(r.key())
	kept.Rounds++
	for _, name := range r.names() {
		if err := checkValue(name, r.Values[name]); err != nil {
			rs.invalid = append(rs.invalid, absence{r.Job, r.System, fmt.Sprintf("%s: %v", r.size(), err)})
		}
		values[name] = append(values[name], r.Values[name])
		kept.Values[name] = median(values[name])
		if strings.HasSuffix(name, "_lost") || strings.HasSuffix(name, "errors") || name == "locks_not_taken" { // a median would hide a bad round
			kept.Values[name] = slices.Max(values[name])
		}
		if slices.ContainsFunc(values[name], func(v float64) bool { return checkValue(name, v) != nil }) {
			delete(kept.Values, name)
		}
	}
}

// find returns the row of a key, or nil.
func (rs *rows) find(k key) *row {
	i := slices.IndexFunc(rs.list, func(r *row) bool { return r.key() == k })
	if i < 0 {
		return nil
	}
	return rs.list[i]
}

// value returns one value of a row, and whether it was measured.
func (rs *rows) value(k key, name string) (float64, bool) {
	r := rs.find(k)
	if r == nil {
		return 0, false
	}
	v, ok := r.Values[name]
	return v, ok
}

// of returns the rows of a job.
func (rs *rows) of(job string) (found []*row) {
	for _, r := range rs.list {
		if r.Job == job {
			found = append(found, r)
		}
	}
	return found
}

// names returns the names of a row's values, sorted.
func (r *row) names() []string { return slices.Sorted(maps.Keys(r.Values)) }
