package api

import "time"

// An Overview shows lock contention and recent events, for troubleshooting. The HTTP endpoint cluster.json returns its
// fields together with those of type Cluster. Locks that are used for leader election are omitted, because candidates
// normally wait for as long as there is a leader.
type Overview struct {
	Contended []Lock    `json:"contended"`         // the locks with the longest waits, each with its first waiter
	Blockers  []Blocker `json:"blockers"`          // the sessions that block the most waiters
	Partial   string    `json:"partial,omitempty"` // why the scan of the locks is incomplete; empty if it is complete
	News      []Change  `json:"news"`              // the recent events: lost locks, new leaders and health changes, newest first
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
