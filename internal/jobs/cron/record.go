package cron

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
)

// The suffixes of a job's marks. Clusters and backups store them, so they must not change.
const (
	MarkPrefix    = "#cron-"
	ScheduleMark  = MarkPrefix + "schedule"  // a Registration
	SucceededMark = MarkPrefix + "succeeded" // the planned time of the last run that succeeded
	FailedMark    = MarkPrefix + "failed"    // the planned time of the last run that failed
	AttemptMark   = MarkPrefix + "attempt"   // an Attempt
)

// A job can run without its optional marks. Their suffixes end in ScheduleMark, so that the releases that do not know them
// take them for the registrations of jobs without a run, and do not list them.
const (
	LossMark     = MarkPrefix + "lost" + ScheduleMark     // Losses
	UpcomingMark = MarkPrefix + "upcoming" + ScheduleMark // a Registration for all of the next planned times
)

// IsOptionalMark reports whether a register's name, or a suffix alone, is that of an optional mark.
func IsOptionalMark(name string) bool {
	return strings.HasSuffix(name, LossMark) || strings.HasSuffix(name, UpcomingMark)
}

// LockSuffix turns a job's name into that of its lock, so that the job can lock its own name.
const LockSuffix = "#singleton"

// marks begins with the optional marks, which CutMark must try before ScheduleMark. The registration is next: left over
// alone, it would make all runs since then look missed.
var marks = [...]string{LossMark, UpcomingMark, ScheduleMark, AttemptMark, FailedMark, SucceededMark}

// MaxName is the length of the longest job name that leaves room for the suffixes, except those of the optional marks.
const MaxName = wire.MaxName - len(SucceededMark)

// MarksOf returns the names of a job's marks in a list of registers, in the order in which to delete them.
func MarksOf(job string, registers []locktype.JobInfo) (names []string) {
	for _, mark := range marks {
		if slices.ContainsFunc(registers, func(r locktype.JobInfo) bool { return r.Name == job+mark }) {
			names = append(names, job+mark)
		}
	}
	return names
}

// CutMark splits the name of a register into its job and the suffix of its mark, which is empty if it is no mark.
func CutMark(name string) (job, mark string) {
	for _, mark := range marks {
		if job, ok := strings.CutSuffix(name, mark); ok {
			return job, mark
		}
	}
	return name, ""
}

// FoldMarks turns a list of the registers with a prefix into one of jobs, sorted by name.
func FoldMarks(registers []locktype.JobInfo, prefix string) []locktype.JobInfo {
	marked := make(map[string][]locktype.JobInfo)
	for _, r := range registers {
		if job, mark := CutMark(r.Name); mark != "" {
			marked[job] = nil
		}
	}
	jobs := slices.DeleteFunc(registers, func(r locktype.JobInfo) bool {
		job, _ := CutMark(r.Name)
		own, isMarked := marked[job]
		if isMarked {
			marked[job] = append(own, r)
		}
		return isMarked
	})
	for name, own := range marked {
		if strings.HasPrefix(name, prefix) {
			r := RecordOf(name, own, 0)
			jobs = append(jobs, r.describe(name))
		}
	}
	slices.SortFunc(jobs, func(a, b locktype.JobInfo) int { return cmp.Compare(a.Name, b.Name) })
	return jobs
}

// A Record is what the cluster stores of one job. A register that does not exist has the zero value.
type Record struct {
	Claimed, Succeeded, Failed locktype.JobInfo
	Attempt                    Attempt
	Losses                     Losses
	Registration, Upcoming     Registration
	IsRestored                 bool // the Registration is from another cluster, which may have had later claims

	attempted locktype.JobInfo // the register of Attempt, with its run as the tick
	limit     int64            // a later time is from a clock that was ahead
}

// RecordOf picks the record of a job from a list of registers. agreed is the time on which most clocks agree.
func RecordOf(job string, registers []locktype.JobInfo, agreed int64) Record {
	r := Record{limit: agreed + limits.MaxTickAhead.Milliseconds()}
	for _, register := range registers {
		switch name, mark := CutMark(register.Name); {
		case name != job:
		case mark == ScheduleMark:
			r.Registration, r.IsRestored = parseRegistration(register.Tick), register.Restored
		case mark == UpcomingMark:
			r.Upcoming = parseRegistration(register.Tick)
		case mark == LossMark:
			r.Losses = parseLosses(register.Tick)
		case mark == SucceededMark:
			r.Succeeded = register
		case mark == FailedMark:
			r.Failed = register
		case mark == AttemptMark:
			r.Attempt = parseAttempt(register.Tick)
			r.attempted = register
			r.attempted.Tick = r.Attempt.Run
			r.attempted.Skipped = r.Attempt.Number == 0
		default:
			r.Claimed = register
		}
	}
	return r
}

// Latest returns the register with the last claimed run. That is a mark if the claim was forgotten, or made in an earlier cluster.
// It is also a mark if the run was skipped because of its deadline.
func (r *Record) Latest() locktype.JobInfo {
	return slices.MaxFunc([]locktype.JobInfo{r.Claimed, r.Succeeded, r.Failed, r.attempted}, func(a, b locktype.JobInfo) int { return cmp.Compare(a.Tick, b.Tick) })
}

// describe returns a job's entry in a list. A job without a run has one too, since its marks take room in the table.
func (r *Record) describe(name string) locktype.JobInfo {
	j := r.Latest()
	if hasRun := j.Name != ""; !hasRun {
		return locktype.JobInfo{Name: name}
	}
	isUndone := r.Succeeded.Tick < j.Tick
	j.Name = name
	j.Failed = isUndone && r.Failed.Tick == j.Tick
	j.Skipped = isUndone && j.Skipped
	j.Running = isUndone && !j.Failed && !j.Skipped && !j.Restored
	j.LastSuccess = r.Succeeded.ClaimedAt
	return j
}

func (r *Record) last() int64 { return r.Latest().Tick }

func (r *Record) isRegistered() bool { return r.Registration != Registration{} }

// isRegisteredAhead reports whether Registration.Since is useless. It cannot be lowered, so the last claim serves in its place.
func (r *Record) isRegisteredAhead() bool { return r.Registration.Since > r.limit }

// A Registration says that the runs of one schedule are expected after a time.
type Registration struct {
	Since       int64
	Fingerprint uint32 // see Schedule.fingerprint
}

const fingerprintBits = 20

// Tick encodes r so that a later registration is larger. It is negative, so that no release takes it for a time in the future.
func (r Registration) Tick() int64 {
	return math.MinInt64 | r.Since<<fingerprintBits | int64(r.Fingerprint)
}

func parseRegistration(tick int64) Registration {
	return Registration{Since: tick & math.MaxInt64 >> fingerprintBits, Fingerprint: uint32(tick & (1<<fingerprintBits - 1))}
}
