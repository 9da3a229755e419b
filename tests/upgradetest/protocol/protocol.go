// Package protocol has the messages between the upgrade tests and testdata/driver. It is compiled
// into every release, so it imports nothing of the library.
package protocol

import "time"

// A Replica configures a process with a replica.
type Replica struct {
	ID              uint64
	Address, Listen string
	Members         map[uint64]string // none: it joins
	Peers           []string          // since 0652077; if set, ID and Members are ignored
	ListFile        string            // since 6691710f; if set, it is an instance, and discovers the addresses in this file
	Dir, Restore    string
	IsTemporary     bool // the instance has no Options.Dir, and its temporary directory is below Dir
	Groups          int
	TTL             time.Duration
	ElectionTimeout time.Duration // 0 for a short one
	SnapshotEntries uint64        // 0 for the default
	ClientAddress   string        // where it serves clients, if its release can
	Auth            Auth
}

// An Auth says how a process authenticates its peers. Secrets and AllowPlaintext exist since afb84e41.
type Auth struct {
	Secrets        []string
	TLSDir         string // has tls.crt, tls.key and ca.crt
	AllowPlaintext bool
}

// A Client configures a process without a replica.
type Client struct {
	Replicas     []string
	IdentityFile string
}

// A Request asks for an exclusive lock.
type Request struct {
	Name               string
	Try                bool
	LockDelay, MinHold time.Duration
}

// A Hold identifies a grant. Token is 0 if a Try found the lock held.
type Hold struct {
	Name  string
	Token uint64
}

// A Tick is one run of a job.
type Tick struct {
	Job  string
	Tick int64
}

// A CronJob is a job for election.Cron.
type CronJob struct {
	Name        string
	Times       []int64 // the whole schedule, in Unix milliseconds
	AtLeastOnce bool
	MaxAttempts int  // since afb84e41; 0 for no limit
	Fails       bool // the first run fails, and ends the call
}

// A Spread is a call of election.Spread, since d59d7776.
type Spread struct {
	Prefix  string
	Keys    []string
	Journal string // the file to which all members append their events
	Process int    // names this process there
	// Loads has the units that each key reports in a millisecond. d59d7776 cannot report any.
	Loads map[string]int
	// Failing has further keys. Their function fails until the file Repaired exists.
	Failing  []string
	Repaired string
}

// An Event is a line of a spread's journal, in JSON. The order of the lines is that of the events.
type Event struct {
	Kind    EventKind
	Process int
	Key     string
	Token   uint64
}

// An EventKind says what has happened.
type EventKind string

// The kinds of events.
const (
	Started EventKind = "started" // the function of a key
	Ended   EventKind = "ended"
	Failed  EventKind = "failed" // at once, in place of Started and Ended
	Killed  EventKind = "killed" // the process, by the test
)

// A DashboardRequest is a request to the dashboard of a process, since d59d7776.
type DashboardRequest struct {
	Route string
	JSON  string // the body of a POST, or empty for a GET
}

// A Member is a replica as the cluster knows it.
type Member struct {
	ID      uint64
	Address string
	Voting  bool
}

// Levels are the feature level in force and the highest that the process supports.
type Levels struct{ InForce, Max int }

// A Status is what an instance knows of its cluster.
type Status struct {
	ClusterID string
	Voting    bool
	Token     uint64 // the last one of the first group
}

// None stands for no argument or no result, where net/rpc demands one.
type None = struct{}
