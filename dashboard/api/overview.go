package api

import "time"

// An Overview shows elections, lock contention and recent events, for troubleshooting. The HTTP endpoint cluster.json
// returns its fields together with those of type Cluster. Elections do not count as contention, because candidates
// normally wait for as long as there is a leader.
type Overview struct {
	Contended []Lock    `json:"contended"`         // the locks with the longest waits, each with its first waiter
	Blockers  []Blocker `json:"blockers"`          // the sessions that block the most waiters
	Partial   string    `json:"partial,omitempty"` // why the scan of the locks is incomplete; empty if it is complete
	News      []Change  `json:"news"`              // the recent events: lost locks, new leaders and health changes, newest first

	Elections     []Lock    `json:"elections,omitempty"`     // the first few elections, each with its first candidate: those without a leader, and then by name
	ElectionCount int       `json:"electionCount,omitempty"` // number of elections that the scan found
	ScannedAt     time.Time `json:"scannedAt,omitzero"`      // when the locks were scanned; the result of a slow scan is reused for a while

	Spreads     []Lock `json:"spreads,omitempty"`     // the shared locks of the first few spreads, those with failing keys, leaderless keys or a failing process first; neither they nor their keys count as elections
	SpreadCount int    `json:"spreadCount,omitempty"` // number of spreads that the scan found
}

// A Blocker is a session that holds locks that others wait for.
type Blocker struct {
	Session      string    `json:"session"`
	Owner        string    `json:"owner"`
	Locks        int       `json:"locks"`          // number of the session's locks that have waiters
	Waiters      int       `json:"waiters"`        // total number of waiters for those locks
	Since        time.Time `json:"since,omitzero"` // when the oldest of the waiters started to wait
	SessionWaits int       `json:"sessionWaits"`   // number of requests that the session itself has waiting
}
