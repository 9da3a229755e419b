package api

import "time"

// Jobs are jobs.json: a page of the scheduled jobs, by name.
type Jobs struct {
	Stale    bool   `json:"stale,omitempty"` // there is no quorum, so the data is the replica's last known state
	Prefix   string `json:"prefix"`
	Limit    int    `json:"limit"`
	After    string `json:"after,omitempty"`    // cursor: the page starts after this name
	Previous string `json:"previous,omitempty"` // the "after" cursor of the previous page; empty if that is the first page
	Next     string `json:"next,omitempty"`     // the "after" cursor of the next page, if any
	Jobs     []Job  `json:"jobs"`
}

// A Job is job.json, and an element of jobs.json: a scheduled job with its last claimed tick. A tick is the ID of one run,
// usually its planned time. The first process to claim a tick runs the job.
type Job struct {
	Stale        bool          `json:"stale,omitempty"` // there is no quorum, so the data is the replica's last known state
	Name         string        `json:"name"`
	Tick         string        `json:"tick"`
	Replica      uint64        `json:"replica"`                    // the process that claimed the tick
	Client       bool          `json:"client,omitempty"`           // whether the process is a client, without a replica
	ClaimedAt    time.Time     `json:"claimedAt"`                  // by that process's clock
	Ahead        time.Duration `json:"aheadNanoseconds,omitempty"` // if the tick is a timestamp in the future, the time until then; the job cannot run meanwhile
	InstanceName string        `json:"instanceName,omitempty"`     // as in Member

	Planned time.Time `json:"planned,omitzero"`  // the tick as a time, if it looks like one
	Skipped bool      `json:"skipped,omitempty"` // nobody got the run, because it was planned before this cluster began
	Failed  bool      `json:"failed,omitempty"`  // the run, which is one of election.Cron, has failed or lost its process
	Running bool      `json:"running,omitempty"` // such a run has no outcome yet

	// At most one of these is set.
	Owner    string `json:"owner,omitempty"`    // of the claiming client's sessions, by default "host/pid"; absent if it had none, or they differ
	Address  string `json:"address,omitempty"`  // of the claiming replica
	Departed bool   `json:"departed,omitempty"` // the process has left the cluster, or has come back under another number
	Restored bool   `json:"restored,omitempty"` // the tick is from a backup or an earlier cluster, and "replica" has only restored it

	// The remaining fields are for a job of election.Cron.

	Trouble     string    `json:"trouble,omitempty"`     // why the job needs attention: "stuck", "failed", "skipped", or "lost a run" for an hour after a loss
	Processes   int       `json:"processes,omitempty"`   // how many processes schedule the job
	Unscheduled bool      `json:"unscheduled,omitempty"` // no process schedules it, so it may be forgotten
	LastSuccess time.Time `json:"lastSuccess,omitzero"`
	// The planned time of the next run. Absent if no process schedules the job, or if NextRunWaits is set.
	NextRun time.Time `json:"nextRun,omitzero"`
	// A planned time has passed while the job's lock is taken. The latest such time runs when the lock is free.
	NextRunWaits bool `json:"nextRunWaits,omitempty"`

	LastFailure *JobFailure `json:"lastFailure,omitempty"` // stays after later runs
	Skips       *JobSkips   `json:"skips,omitempty"`       // likewise
	Missed      []Runs      `json:"missed,omitempty"`      // the last few runs that have failed, were skipped or are unknown, oldest first; "run-job" accepts their times

	Request     *RequestedRun `json:"request,omitempty"`     // the last run that an operator has requested
	NextRequest int           `json:"nextRequest,omitempty"` // the "number" that the action "run-job" needs; it grows, and may jump
}

// A JobFailure is a run that has failed. All but At are absent if no process remembers them.
type JobFailure struct {
	At      time.Time `json:"at"`
	Planned time.Time `json:"planned,omitzero"`
	Attempt int       `json:"attempt,omitempty"`
	Owner   string    `json:"owner,omitempty"`  // of the process that has found the failure
	Error   string    `json:"error,omitempty"`  // one line of about 300 bytes at most
	MadeUp  bool      `json:"madeUp,omitempty"` // a retry or a requested run has succeeded since
}

// JobSkips are the runs that were skipped. All but At are absent if no process remembers them.
type JobSkips struct {
	At    time.Time `json:"at"`              // when the last skip was found
	Count uint64    `json:"count,omitempty"` // starts again after a day without a skip
	Cause string    `json:"cause,omitempty"` // of the last skip
}

// Runs are the planned times from First to Last.
type Runs struct {
	First time.Time `json:"first"`
	Last  time.Time `json:"last"`
	// The work may be done after all: the record of these runs was lost, or a process died or lost the lock in the run.
	MayHaveRun bool `json:"mayHaveRun,omitempty"`
}

// The values of RequestedRun.Outcome.
const (
	RunRunning   = "running"
	RunSucceeded = "succeeded"
	RunFailed    = "failed"
	RunRefused   = "refused" // the job was not called
	RunUnknown   = "unknown" // its process has stopped or lost the lock, so the work may or may not be done
)

// A RequestedRun is a run of a job that an operator has requested.
type RequestedRun struct {
	Number  int       `json:"number"`
	Outcome string    `json:"outcome"`           // running, succeeded, failed, refused or unknown
	MakesUp bool      `json:"makesUp,omitempty"` // the request was for a missed time, and not for now
	Planned time.Time `json:"planned,omitzero"`  // the time that the job's function has got
	By      string    `json:"by,omitempty"`
	Owner   string    `json:"owner,omitempty"` // of the process that has made the run
	Token   string    `json:"token,omitempty"`
	At      time.Time `json:"at,omitzero"`     // when the run ended, or else when it began
	Error   string    `json:"error,omitempty"` // why it has failed or was refused
}
