package cron

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/state/cronmark"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
)

// LockSuffix turns a job's name into that of its lock, so that the job can lock its own name.
const LockSuffix = "#singleton"

// MaxName is the length of the longest job name that leaves room for the suffixes, except those of the optional marks.
const MaxName = wire.MaxName - len(cronmark.Succeeded)

// FoldMarks turns a list of the registers with a prefix into one of jobs, sorted by name.
func FoldMarks(registers []locktype.JobInfo, prefix string) []locktype.JobInfo {
	marked := make(map[string][]locktype.JobInfo)
	for _, r := range registers {
		if job, mark := cronmark.Cut(r.Name); mark != "" {
			marked[job] = nil
		}
	}
	jobs := slices.DeleteFunc(registers, func(r locktype.JobInfo) bool {
		job, _ := cronmark.Cut(r.Name)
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
	Requested                  locktype.JobInfo // the register of the last requested run that was claimed
	IsRestored                 bool             // the Registration is from another cluster, which may have had later claims

	attempted    locktype.JobInfo // the register of Attempt, with its run as the tick
	registeredAt int64            // when Registration was stored
	limit        int64            // a later time is from a clock that was ahead
}

// RecordOf picks the record of a job from a list of registers. agreed is the time on which most clocks agree.
func RecordOf(job string, registers []locktype.JobInfo, agreed int64) Record {
	r := Record{limit: agreed + limits.MaxTickAhead.Milliseconds()}
	for _, register := range registers {
		switch name, mark := cronmark.Cut(register.Name); {
		case name != job:
		case mark == cronmark.Schedule:
			r.Registration, r.IsRestored = parseRegistration(register.Tick), register.Restored
			r.registeredAt = register.ClaimedAt.UnixMilli()
		case mark == cronmark.Upcoming:
			r.Upcoming = parseRegistration(register.Tick)
		case mark == cronmark.Loss:
			r.Losses = parseLosses(register.Tick)
		case mark == cronmark.Request:
			r.Requested = register
		case mark == cronmark.Succeeded:
			r.Succeeded = register
		case mark == cronmark.Failed:
			r.Failed = register
		case mark == cronmark.Attempt:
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

// IsOfCron reports whether election.Cron has stored the record. Other schedulers only claim runs.
func (r *Record) IsOfCron() bool { return r.isRegistered() }

// HasPast reports whether a run of the job was ever lost or requested.
func (r *Record) HasPast() bool {
	return r.Failed.Tick != 0 || r.Losses != Losses{} || r.Requested.Name != ""
}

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
