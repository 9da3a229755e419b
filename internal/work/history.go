package work

import (
	"cmp"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/jobs/cron"
	"github.com/quorumlock/quorumlock/locktype"
)

const (
	// maxMissed is the length of History.Missed. It leaves most of a lock's value to the texts.
	maxMissed = 5
	// skipsCountFor is how long after a skip the next one adds to the same count.
	skipsCountFor = 24 * time.Hour
)

// A History has what a job's registers cannot store: why runs were lost, and what has become of the last RunRequest. Only the holder
// of the job's lock changes it. Other processes copy it, so that it outlasts its writer. Times are as in Election.
type History struct {
	Version int `json:"version"` // grows with each change
	Epoch   int `json:"epoch"`   // of the job's record, at that change: see cron.Requests

	Failure RunFailure `json:"failure"`
	Skips   Skips      `json:"skips"`
	// Missed has the latest runs that an operator may request, oldest first.
	Missed  []Runs       `json:"missed"`
	Request RequestedRun `json:"request"`
	// SucceededAt is when a requested run has last succeeded. The registers know only the scheduled runs.
	SucceededAt int64 `json:"succeeded_at"`
}

// A RunFailure is the last attempt that has failed.
type RunFailure struct {
	Planned  int64  `json:"planned"`
	Attempt  int    `json:"attempt"`
	At       int64  `json:"at"`
	Owner    string `json:"owner"`
	Error    string `json:"error"`
	IsMadeUp bool   `json:"made_up"`
	// Previous and Next are the planned times around Planned, or 0. They let a reader without the schedule end the run's offer.
	Previous int64 `json:"previous"`
	Next     int64 `json:"next"`
}

// Skips sums up the runs that were skipped.
type Skips struct {
	Count uint64 `json:"count"`
	At    int64  `json:"at"`
	Cause string `json:"cause"`
}

// Runs are the planned times from First to Last.
type Runs struct {
	First int64 `json:"from"`
	Last  int64 `json:"to"`
	// MayHaveRun says that the work may be done after all. The record of these runs was lost, or a process died in the run.
	MayHaveRun bool `json:"maybe"`
}

// An Outcome says how far a RequestedRun has come. The values are those of the dashboard's JSON.
type Outcome string

// The outcomes of a RequestedRun.
const (
	Running   Outcome = "running"
	Succeeded Outcome = "succeeded"
	Failed    Outcome = "failed"
	Refused   Outcome = "refused"
	Unknown   Outcome = "unknown"
)

// A RequestedRun is a RunRequest that a process has claimed.
type RequestedRun struct {
	Number  int     `json:"number"`
	Outcome Outcome `json:"outcome"`
	MakesUp bool    `json:"makes_up"`
	Planned int64   `json:"planned"`
	By      string  `json:"by"`
	Owner   string  `json:"owner"`
	Token   uint64  `json:"token"`
	At      int64   `json:"at"`
	Error   string  `json:"error"`
}

// Encode returns h as the value of a lock.
func (h History) Encode() string {
	return encode(&h, &h.Failure.Error, &h.Failure.Owner, &h.Skips.Cause, &h.Request.Error, &h.Request.By, &h.Request.Owner)
}

// Compare orders histories from old to new. One of the record's epoch is newer than any other, since versions begin again if no copy is left.
// Two can have one version if the writer of the first was cut off.
func (h *History) Compare(other *History, epoch int) int {
	isCurrent := func(h *History) bool { return h.Version != 0 && h.Epoch == epoch }
	switch {
	case isCurrent(h) && !isCurrent(other):
		return 1
	case !isCurrent(h) && isCurrent(other):
		return -1
	}
	return cmp.Or(cmp.Compare(h.Version, other.Version), cmp.Compare(h.Request.Number, other.Request.Number))
}

// NewestHistory returns the newest value of a job's lock of the kind OfHistory, and the number of its copies.
func NewestHistory(lock *locktype.LockInfo, epoch int) (newest History, copies int) {
	for _, h := range Values[History](lock) {
		switch order := h.Compare(&newest, epoch); {
		case order > 0:
			newest, copies = h, 1
		case order == 0:
			copies++
		}
	}
	return newest, copies
}

// IsBehind reports whether the job's record has a later request than h, or is of another epoch.
func (h *History) IsBehind(requests cron.Requests) bool {
	return h.Epoch != requests.Epoch || h.Request.Number < requests.Last
}

// CatchUp is for a time when no requested run is in progress.
//
// A history that is behind may offer the very run that a request has made up. So it then offers none.
func (h *History) CatchUp(requests cron.Requests) {
	if h.Epoch != requests.Epoch && h.Request.Number > requests.Epoch { // its number would hide a request of this epoch
		h.Request = RequestedRun{}
	}
	if h.IsBehind(requests) {
		h.Epoch, h.Missed = requests.Epoch, nil
	}
	switch {
	case h.Request.Number < requests.Last:
		h.Request = RequestedRun{Number: requests.Last, Outcome: Unknown}
	case h.Request.Outcome == Running:
		h.Request.Outcome = Unknown
	}
}

// Revise corrects h if the job's record has attempts that h lacks. The copy that knew how they ended may have gone with its process.
func (h *History) Revise(r *cron.Record) {
	if f := &h.Failure; f.Planned != 0 && f.Planned == r.Succeeded.Tick {
		f.IsMadeUp = true
		h.RemoveMissed(f.Previous, f.Planned, f.Next)
	}
	if len(h.Missed) == 0 {
		return
	}
	// Only the last run gets retries. An attempt of a later run has replaced the record of those.
	last := len(h.Missed) - 1
	if run := h.Missed[last].Last; run == r.Succeeded.Tick || run <= r.Attempt.Run && !h.knows(r.Attempt) {
		h.Missed = slices.Clone(h.Missed) // other copies share the slice
		h.Missed[last].MayHaveRun = true
	}
}

// knows reports whether h was written after an attempt had ended.
func (h *History) knows(a cron.Attempt) bool {
	f := h.Failure
	switch isSkip := a.Number == 0; {
	case isSkip:
		return h.Skips.At >= a.Run
	case a.Run == f.Planned:
		return a.Number <= f.Attempt || f.IsMadeUp
	}
	return a.Run < f.Planned
}

// AddSkips counts skipped runs.
func (h *History) AddSkips(count uint64, cause string, now int64) {
	if now-h.Skips.At <= skipsCountFor.Milliseconds() {
		count += h.Skips.Count
	}
	h.Skips = Skips{Count: count, At: now, Cause: cause}
}

// AddMissed offers runs to an operator. next is that of the job's schedule.
func (h *History) AddMissed(runs Runs, next func(int64) int64) {
	all := append(slices.Clone(h.Missed), runs)
	slices.SortStableFunc(all, func(a, b Runs) int { return cmp.Compare(a.First, b.First) })
	merged := all[:1]
	for _, r := range all[1:] {
		last := &merged[len(merged)-1]
		if overlaps := r.First <= last.Last; overlaps || r.MayHaveRun == last.MayHaveRun && r.First == next(last.Last) {
			last.Last = max(last.Last, r.Last)
			last.MayHaveRun = last.MayHaveRun || r.MayHaveRun
		} else {
			merged = append(merged, r)
		}
	}
	h.Missed = merged[max(len(merged)-maxMissed, 0):]
}

// FindMissed returns the offered runs that include a time.
func (h *History) FindMissed(planned int64) (runs Runs, ok bool) {
	for _, r := range h.Missed {
		if r.First <= planned && planned <= r.Last {
			return r, true
		}
	}
	return Runs{}, false
}

// RemoveMissed no longer offers one run. previous and next are the planned times around it, or 0.
func (h *History) RemoveMissed(previous, planned, next int64) {
	var rest []Runs
	for _, r := range h.Missed {
		if planned < r.First || r.Last < planned {
			rest = append(rest, r)
			continue
		}
		if r.First <= previous {
			rest = append(rest, Runs{First: r.First, Last: previous, MayHaveRun: r.MayHaveRun})
		}
		if next != 0 && next <= r.Last {
			rest = append(rest, Runs{First: next, Last: r.Last, MayHaveRun: r.MayHaveRun})
		}
	}
	h.Missed = rest[max(len(rest)-maxMissed, 0):]
}
