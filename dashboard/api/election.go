package api

import "time"

// The values of Election.State.
const (
	StateRunning    = "running"
	StateFailing    = "failing"     // its function fails or is stuck, or its lock is refused
	StateBackingOff = "backing off" // processes have died soon after they started the key, so its holder waits
	StateNoLeader   = "no leader"
	StateUnknown    = "unknown" // no process holds, wants or lists it
)

// An Election is election.json: the state of one singleton (election.Run) or of one key of a spread. Every process gives
// the same answer.
type Election struct {
	Stale  bool   `json:"stale,omitempty"`  // there is no quorum, so the data is the replica's last known state
	Name   string `json:"name"`             // of its lock, which for a key includes the prefix
	Spread string `json:"spread,omitempty"` // the prefix, if this is a key
	State  string `json:"state"`            // running, failing, backing off, no leader or unknown

	// The process that holds the lock. If none does, the process in which it has failed last.
	Owner   string `json:"owner,omitempty"`
	Session string `json:"session,omitempty"` // absent unless the process holds the lock
	// The current term. Absent if nobody holds the lock.
	Token        string    `json:"token,omitempty"`
	RunningSince time.Time `json:"runningSince,omitzero"`

	// A singleton that runs may have these too, if it has just failed in another process.
	FailingSince time.Time `json:"failingSince,omitzero"`
	Attempts     int       `json:"attempts,omitempty"` // the calls that have failed since then
	Problem      string    `json:"problem,omitempty"`  // what fails, such as "its function has failed"
	Error        string    `json:"error,omitempty"`    // the last error, as one line of about 300 bytes at most
	FailedOn     string    `json:"failedOn,omitempty"` // the owner of the process that had this error
	NextRetry    time.Time `json:"nextRetry,omitzero"` // absent unless it waits for a retry
	Deaths       int       `json:"deaths,omitempty"`   // the processes that have died soon after they started the key

	// These need Term.Progress. For a key that runs, only election.json has them.
	Load         float64   `json:"load,omitempty"`        // units each second
	LastProgress time.Time `json:"lastProgress,omitzero"` // up to 10 s late
}

// FailingElections are failing.json: a page of the keys and singletons that do not run, by name.
type FailingElections struct {
	Stale     bool       `json:"stale,omitempty"` // there is no quorum, so the data is the replica's last known state
	Prefix    string     `json:"prefix"`
	Find      string     `json:"find,omitempty"` // search text: a substring of the name, the owner or the error
	Limit     int        `json:"limit"`
	After     string     `json:"after,omitempty"`    // cursor: the page starts after this name
	Previous  string     `json:"previous,omitempty"` // the "after" cursor of the previous page; empty if that is the first page
	Next      string     `json:"next,omitempty"`     // the "after" cursor of the next page, if any
	Total     int        `json:"total"`              // number of matches on all pages
	Unlisted  int        `json:"unlisted,omitempty"` // further keys under the prefix that their spreads count as failing or without a leader, but do not name
	Elections []Election `json:"elections"`
}

// Failing sums up the application's work that fails, in all processes.
type Failing struct {
	Elections     []Election `json:"elections,omitempty"`     // the first few keys and singletons that do not run, singletons first
	ElectionCount int        `json:"electionCount,omitempty"` // of all of them; failing.json lists them
	Jobs          []Job      `json:"jobs,omitempty"`          // the first few jobs that have Trouble
	JobCount      int        `json:"jobCount,omitempty"`
	Error         string     `json:"error,omitempty"` // why this is incomplete
}
