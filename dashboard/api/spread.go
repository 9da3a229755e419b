package api

// A Spread summarizes the keys that election.Spread distributes over processes. Each of those processes holds the shared
// lock whose name is the prefix followed by "#spread".
type Spread struct {
	Prefix string `json:"prefix"`
	Keys   int    `json:"keys"` // keys that any process lists; an estimate if the lists differ
	Held   int    `json:"held"` // keys that the processes hold, including failing keys

	Failing        int      `json:"failing"`                  // keys whose function keeps failing
	FailingKeys    []string `json:"failingKeys,omitempty"`    // a few of them, without the prefix
	Leaderless     int      `json:"leaderless"`               // keys that no process of the spread has held for some seconds; the highest count that a process reports
	LeaderlessKeys []string `json:"leaderlessKeys,omitempty"` // a few of them, without the prefix

	Processes []SpreadProcess `json:"processes"` // by owner
}

// A SpreadProcess is one call of election.Spread.
type SpreadProcess struct {
	Session string `json:"session"`
	Owner   string `json:"owner"`
	State   string `json:"state"`   // established, new, restarted, no_list, no_watch, unhealthy, failing or stopping; later versions may have more
	Held    int    `json:"held"`    // keys that the process holds, including failing keys
	Failing int    `json:"failing"` // keys whose function keeps failing in the process
}
