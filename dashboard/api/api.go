// Package api has the JSON types of package dashboard, and the protocol by which a client
// holds a lock through it. Tokens are strings, since they have 64 bits and many JSON
// parsers keep only 53 of a number. Programs in other languages read the same: within a major
// version, a type gains fields, and loses or changes none. docs/schema.json describes them.
package api

import "time"

// BackupType is the Content-Type of the answer to a POST to "backup".
const BackupType = "application/vnd.quorumlock.backup"

// A Cluster is cluster.json: the cluster as one replica sees it.
type Cluster struct {
	Health    string    `json:"health"`               // ok, starting, degraded, critical, no majority, failed
	Detail    string    `json:"detail,omitempty"`     // the reason in one sentence
	Since     time.Time `json:"healthSince,omitzero"` // since when it has been no better, if that is known
	Voters    int       `json:"voters"`               // replicas with a vote
	Reachable int       `json:"reachable"`            // of these
	Spare     int       `json:"spare"`                // how many more of them may be lost before nothing can be locked
	Replica   uint64    `json:"replica"`              // 0 while an empty directory waits for an id
	Epoch     uint64    `json:"epoch"`
	Ready     bool      `json:"ready"`
	Sessions  int       `json:"sessions"`           // of this process
	Holds     int       `json:"holds"`              // of this process
	Waits     int       `json:"waits"`              // of this process
	Level     int       `json:"level"`              // the feature level in force
	MaxLevel  int       `json:"maxLevel"`           // the highest that this replica speaks
	Warnings  []string  `json:"warnings,omitempty"` // what does not hurt yet
	Groups    []Group   `json:"groups"`             // of each Raft group, from 0
	Slots     []Slot    `json:"slots,omitempty"`    // of the fast tier, those that have an owner
	Members   []Member  `json:"members"`            // while no majority answers, the voting ones that this replica knows
	Clients   int       `json:"clients"`            // processes without a replica
	Client    bool      `json:"client,omitempty"`   // this process is one: of the groups, it knows the leader and the term
	Link      uint64    `json:"link,omitempty"`     // the replica through which this client locks

	// The latest 32 that this replica has seen since it started, the latest first. Only a replica with Options.Peers records them.
	MemberChanges []MemberChange `json:"memberChanges,omitempty"`

	// It differs between clusters, even those of the same name. Absent on a client, and while the replica knows none.
	ClusterID string `json:"clusterId,omitempty"`

	// Deprecated: Use Groups[0].Leader.
	Leader uint64 `json:"leader"`
	// Deprecated: Use Groups[0].Term.
	Term uint64 `json:"term"`
	// Deprecated: Use Groups[0].Applied.
	Applied uint64 `json:"applied"`
	// Deprecated: Use the sum of Locks in Groups.
	Locks int `json:"locks"`
	// Deprecated: Use the largest Token in Groups.
	Token string `json:"token"`
}

// A Group is one Raft group, as one replica sees it.
type Group struct {
	Leader   uint64 `json:"leader"`
	Term     uint64 `json:"term"`
	Applied  uint64 `json:"applied"`
	Locks    int    `json:"locks"`
	Token    string `json:"token"`    // the last one that it granted
	Majority bool   `json:"majority"` // one answered
}

// A Slot is a part of the fast tier, whose names one replica grants.
type Slot struct {
	Slot  int       `json:"slot"`
	Owner uint64    `json:"owner"` // a replica
	Since time.Time `json:"since"`
	Names int       `json:"names"` // in use, as the owner says
	Holds int       `json:"holds"`
	Waits int       `json:"waits"`
	Error string    `json:"error,omitempty"` // why the owner did not say
}

// A Member is a replica of the cluster.
type Member struct {
	Replica     uint64    `json:"replica"`
	Address     string    `json:"address"`
	Zone        string    `json:"zone,omitempty"`      // absent while no majority answers, too
	Voting      bool      `json:"voting"`              // it counts for a majority
	NonVoting   bool      `json:"nonVoting,omitempty"` // it takes no vote that comes free
	Leads       []int     `json:"leads,omitempty"`     // the groups that it leads, from 0
	MaxLevel    int       `json:"maxLevel,omitempty"`  // the highest feature level that it speaks; absent if unknown
	Self        bool      `json:"self"`
	Reachable   *bool     `json:"reachable,omitempty"`  // absent if unknown: it has no vote
	LastContact time.Time `json:"lastContact,omitzero"` // when it was heard last, by this replica or by the leader
	Trouble     string    `json:"trouble,omitempty"`    // why a connection to it failed within the last minute
	Sessions    *int      `json:"sessions,omitempty"`   // absent while no majority answers
	Holds       *int      `json:"holds,omitempty"`
	Waits       *int      `json:"waits,omitempty"`
	Clients     *int      `json:"clients,omitempty"` // that lock through it

	// Deprecated: Use NonVoting.
	NoVote bool `json:"noVote,omitempty"`
	// Deprecated: Use Leads. It is true for the leader of group 0.
	Leader bool `json:"leader"`
}

// A MemberChange is a change of the members, automatic or not.
type MemberChange struct {
	At      time.Time `json:"at"` // when this replica saw it
	Replica uint64    `json:"replica"`
	Address string    `json:"address"`
	Step    string    `json:"step"` // added, removed, has vote
}

// Done is the answer to an action.
type Done struct {
	Done    string `json:"done,omitempty"`    // the action, if it was done
	Waiting string `json:"waiting,omitempty"` // with status 202: what it waits for. To ask again goes on with it
}

// Locks are locks.json: a page of the locks in use, by name.
type Locks struct {
	Stale    bool   `json:"stale,omitempty"` // no majority answers: this is what the replica saw last
	Prefix   string `json:"prefix"`
	Find     string `json:"find,omitempty"`  // those shown have it in their name or an owner, or it is a session of theirs
	Order    string `json:"order,omitempty"` // by name, or wait, age or queue: one page of the longest
	Limit    int    `json:"limit"`
	After    string `json:"after,omitempty"`
	Previous string `json:"previous,omitempty"` // the after of the page before; that of the first page is empty
	Next     string `json:"next,omitempty"`     // the after of the next page, if there is one
	More     bool   `json:"more,omitempty"`     // in another order than by name: there are more than the limit
	InUse    int    `json:"inUse"`              // how many there are in all, whatever they begin with
	Locks    []Lock `json:"locks"`
}

// A Lock is lock.json, and one of a list: who holds it, and its wait queue.
type Lock struct {
	Stale        bool      `json:"stale,omitempty"` // no majority answers: this is what the replica saw last
	Name         string    `json:"name"`
	Tier         string    `json:"tier"` // strict, or fast
	Mode         string    `json:"mode,omitempty"`
	Limit        int       `json:"limit,omitempty"`
	Taken        int       `json:"taken,omitempty"`
	DelayedUntil time.Time `json:"delayedUntil,omitzero"`
	Holders      []Holder  `json:"holders"`
	Waiters      []Waiter  `json:"waiters"`
	WaiterCount  int       `json:"waiterCount"`
	WaitingSince time.Time `json:"waitingSince,omitzero"` // when the first of all waiters came
	From         int       `json:"from,omitempty"`        // how many waiters stand before those shown
	NextFrom     int       `json:"nextFrom,omitempty"`

	// Of lock.json alone: what this replica remembers of it, the latest first, and since when that is complete.
	Changes      []Change  `json:"changes,omitempty"`
	ChangesSince time.Time `json:"changesSince,omitzero"`
}

// A Holder holds a lock.
type Holder struct {
	Session      string    `json:"session"`
	Owner        string    `json:"owner"`
	Replica      uint64    `json:"replica"`          // of a client, its number
	Client       bool      `json:"client,omitempty"` // its process has no replica
	Hold         uint64    `json:"hold"`
	Mode         string    `json:"mode"`
	Token        string    `json:"token"`
	Value        string    `json:"value,omitempty"`
	Slots        []int     `json:"slots,omitempty"`
	Names        []string  `json:"names,omitempty"`
	AcquiredAt   time.Time `json:"acquiredAt,omitzero"`
	LeaseUntil   time.Time `json:"leaseUntil,omitzero"`
	HeldUntil    time.Time `json:"heldUntil,omitzero"`
	KeptUntil    time.Time `json:"keptUntil,omitzero"`
	Released     bool      `json:"released,omitempty"`
	Lingers      bool      `json:"lingers,omitempty"` // its process may have it idle, and gives it up when another caller asks
	SessionWaits int       `json:"sessionWaits"`      // places that its session has in other lines
}

// A Waiter waits for a lock.
type Waiter struct {
	Session   string    `json:"session"`
	Owner     string    `json:"owner"`
	Replica   uint64    `json:"replica"`
	Client    bool      `json:"client,omitempty"`
	Hold      uint64    `json:"hold"`
	Mode      string    `json:"mode"`
	Permits   int       `json:"permits,omitempty"`
	Value     string    `json:"value,omitempty"`
	Names     []string  `json:"names,omitempty"`
	Since     time.Time `json:"since,omitzero"`
	Ahead     int       `json:"ahead"`     // how many stand before it in the queue
	BlockedBy []string  `json:"blockedBy"` // the sessions that hold what it waits for
}

// Sessions are sessions.json: a page of the live sessions.
type Sessions struct {
	Stale    bool      `json:"stale,omitempty"` // no majority answers: this is what the replica saw last
	Owner    string    `json:"owner,omitempty"` // those shown have it in their owner
	Limit    int       `json:"limit"`
	After    string    `json:"after,omitempty"`
	Total    int       `json:"total"`
	Previous string    `json:"previous,omitempty"`
	Next     string    `json:"next,omitempty"`
	Sessions []Session `json:"sessions"`
}

// A Session is a live session.
type Session struct {
	ID         string        `json:"id"`
	Owner      string        `json:"owner"`
	Replica    uint64        `json:"replica"`
	Client     bool          `json:"client,omitempty"`
	TTL        time.Duration `json:"ttlNanoseconds"`
	OpenedAt   time.Time     `json:"openedAt,omitzero"`
	RenewedAt  time.Time     `json:"renewedAt,omitzero"`
	LeaseUntil time.Time     `json:"leaseUntil,omitzero"`
	Holds      int           `json:"holds"`
	Waits      int           `json:"waits"`
}

// Clients are clients.json: a page of the processes without a replica.
type Clients struct {
	Stale    bool     `json:"stale,omitempty"` // no majority answers: this is what the replica saw last
	Owner    string   `json:"owner,omitempty"` // those shown have it in their owner
	Limit    int      `json:"limit"`
	After    string   `json:"after,omitempty"`
	Total    int      `json:"total"`
	Previous string   `json:"previous,omitempty"`
	Next     string   `json:"next,omitempty"`
	Clients  []Client `json:"clients"`
}

// A Client is a process without a replica, which locks through one.
type Client struct {
	Client    uint64        `json:"client"`            // its number
	Owner     string        `json:"owner"`             // of its first session; empty without any
	Replica   uint64        `json:"replica,omitempty"` // through which it locks; absent if unknown
	LinkedAt  time.Time     `json:"linkedAt,omitzero"`
	RenewedAt time.Time     `json:"renewedAt,omitzero"`
	TTL       time.Duration `json:"ttlNanoseconds"`
	Sessions  int           `json:"sessions"`
	Holds     int           `json:"holds"`
	Waits     int           `json:"waits"`
}

// OneSession is session.json: a session with what it holds and waits for.
type OneSession struct {
	Session
	Stale  bool   `json:"stale,omitempty"` // no majority answers: this is what the replica saw last
	Held   []Lock `json:"held"`
	Waited []Lock `json:"waited"`
	Cut    bool   `json:"cut,omitempty"` // there are more than are shown
}

// Elections are elections.json: the locks whose holder or a waiter publishes a value.
type Elections struct {
	Stale     bool   `json:"stale,omitempty"` // no majority answers: this is what the replica saw last
	Prefix    string `json:"prefix"`
	All       bool   `json:"all,omitempty"` // other locks too: an election may publish nothing
	Limit     int    `json:"limit"`
	After     string `json:"after,omitempty"`
	Previous  string `json:"previous,omitempty"`
	Next      string `json:"next,omitempty"`
	Elections []Lock `json:"elections"`
}

// Busiest is busiest.json: the names requested most through one replica.
type Busiest struct {
	Replica uint64     `json:"replica"`
	Since   time.Time  `json:"since"` // when it began to count
	Names   []BusyName `json:"names"`
}

// A BusyName was requested at most Calls times, and at least Calls - Over times. Older
// requests count for less.
type BusyName struct {
	Name  string `json:"name"`
	Calls uint64 `json:"calls"`
	Over  uint64 `json:"over"`
}

// Jobs are jobs.json: a page of the jobs with claimed ticks, by name.
type Jobs struct {
	Stale    bool   `json:"stale,omitempty"` // no majority answers: this is what the replica saw last
	Prefix   string `json:"prefix"`
	Limit    int    `json:"limit"`
	After    string `json:"after,omitempty"`
	Previous string `json:"previous,omitempty"`
	Next     string `json:"next,omitempty"`
	Jobs     []Job  `json:"jobs"`
}

// A Job is a job with its last claimed tick.
type Job struct {
	Name      string        `json:"name"`
	Tick      string        `json:"tick"`
	Replica   uint64        `json:"replica"` // whose call claimed it
	Client    bool          `json:"client,omitempty"`
	ClaimedAt time.Time     `json:"claimedAt"`                  // by that process's clock
	Ahead     time.Duration `json:"aheadNanoseconds,omitempty"` // the tick reads as a time that is so far in the future: until then nobody can claim one
}

// A Change is one of the events of the stream "events", or of what a replica remembers.
type Change struct {
	Kind    string    `json:"kind"`
	At      time.Time `json:"at"` // when this replica saw it
	Name    string    `json:"name,omitempty"`
	Session string    `json:"session,omitempty"`
	Owner   string    `json:"owner,omitempty"`
	Token   string    `json:"token,omitempty"`
	Mode    string    `json:"mode,omitempty"`
	Slots   []int     `json:"slots,omitempty"`
	Limit   int       `json:"limit,omitempty"`
	Value   string    `json:"value,omitempty"`
	Cause   string    `json:"cause,omitempty"`
	Count   int       `json:"count,omitempty"` // skipped: how many were left out; lost: how many locks, if several were for the same reason
}
