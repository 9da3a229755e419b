package work

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/quorumlock/quorumlock/internal/pkg/printable"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// A Schedule says that a process calls election.Cron for a job. Times are as in Election.
type Schedule struct {
	// Upcoming has some consecutive planned times. The process replaces them before they have all passed.
	Upcoming []int64 `json:"upcoming"`
}

// UpcomingTimes is the length of Schedule.Upcoming, unless the schedule ends before.
const UpcomingTimes = 48

// Encode returns s as the value of a lock.
func (s Schedule) Encode() string { return encode(&s) }

// A RunRequest asks the processes that schedule a job for one run.
type RunRequest struct {
	// Number follows that of the last request that a process has claimed. Each number is claimed once.
	Number int
	// Planned is the missed time to make up, or 0 for a run now.
	Planned int64
	Reason  string // the operator's
}

// Encode returns r as the reason of a request to yield. It may cut the operator's reason short.
func (r RunRequest) Encode() string {
	return printable.Shorten(fmt.Sprintf("%d %d %s", r.Number, r.Planned, r.Reason), wire.MaxReason)
}

// ParseRunRequest is the reverse of Encode. ok is false for any other reason.
func ParseRunRequest(reason string) (r RunRequest, ok bool) {
	fields := strings.SplitN(reason, " ", 3)
	if len(fields) < 3 {
		return r, false
	}
	number, numberErr := strconv.Atoi(fields[0])
	planned, plannedErr := strconv.ParseInt(fields[1], 10, 64)
	return RunRequest{Number: number, Planned: planned, Reason: fields[2]}, numberErr == nil && plannedErr == nil && number > 0
}
