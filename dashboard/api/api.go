// Package api defines the JSON types of package dashboard, and, in hold.go, the protocol by which an HTTP caller holds
// a lock through the dashboard. Fencing tokens are strings, because they have 64 bits and many JSON parsers keep only
// 53 bits of a number. The types are stable for programs in any language: within a major version, fields may be added,
// but are never removed or changed. docs/schema.json describes them.
package api

import "time"

// BackupType is the Content-Type of the response to a POST to "backup".
const BackupType = "application/vnd.quorumlock.backup"

// A Cluster is cluster.json: the cluster as one replica sees it.
type Cluster struct {
	Health       string    `json:"health"`                 // ok, starting, degraded, critical, no majority, failed
	Detail       string    `json:"detail,omitempty"`       // the reason in one sentence
	NextStep     string    `json:"nextStep,omitempty"`     // what the operator should do; absent if nothing is needed
	Since        time.Time `json:"healthSince,omitzero"`   // since when the health has been at this level or worse; absent if unknown
	Voters       int       `json:"voters"`                 // number of voting replicas
	Reachable    int       `json:"reachable"`              // number of reachable voters
	Spare        int       `json:"spare"`                  // number of further voters that can fail before quorum is lost
	Replica      uint64    `json:"replica"`                // ID of the serving replica; 0 while a new replica with an empty data directory waits for its ID
	Epoch        uint64    `json:"epoch"`                  // number of this incarnation of the replica's process
	Ready        bool      `json:"ready"`                  // whether the replica can serve locks
	Sessions     int       `json:"sessions"`               // sessions of this process
	Holds        int       `json:"holds"`                  // locks that this process holds
	Waits        int       `json:"waits"`                  // waiting requests of this process
	Level        int       `json:"level"`                  // the cluster's active feature level, which determines the features that replicas may use; may be too low unless ready
	MaxLevel     int       `json:"maxLevel"`               // the highest feature level that this replica supports
	Warnings     []string  `json:"warnings,omitempty"`     // conditions that need attention, such as a singleton that fails in this process
	Groups       []Group   `json:"groups"`                 // the Raft groups, indexed from 0
	Slots        []Slot    `json:"slots,omitempty"`        // the partitions of the fast tier (unreplicated locks) that have an owner
	Members      []Member  `json:"members"`                // without a quorum, only the voters that this replica knows
	Clients      int       `json:"clients"`                // number of clients: processes without a replica
	Client       bool      `json:"client,omitempty"`       // whether this process hosts no voter; unless it is an instance, it knows only the leader and the term of each group
	Instance     bool      `json:"instance,omitempty"`     // whether this process uses Options.Discover; the locks of instances belong to clients, not to members
	Link         uint64    `json:"link,omitempty"`         // on a client, the ID of the replica that it is connected to
	InstanceName string    `json:"instanceName,omitempty"` // of this process, as in Member
	Instances    []Member  `json:"instances,omitempty"`    // with Options.Discover, all instances by name; "replica" is 0 for one that hosts none

	// The keys, singletons and jobs that fail, in whichever process. Absent if none does.
	Failing *Failing `json:"failing,omitempty"`

	// The last 32 membership changes that this replica has seen since it started, newest first. Only a replica with
	// Options.Peers or Options.Discover records them.
	MemberChanges []MemberChange `json:"memberChanges,omitempty"`

	// Unique to the cluster, even among clusters of the same name. Absent on a client, and until the replica has
	// learned it.
	ClusterID string `json:"clusterId,omitempty"`

	// What a peer must have to connect to this process: "secret", "certificate", "secret or certificate", "optional" or
	// "none". The last two let anyone connect. Absent on a remote client.
	PeerAuthentication string `json:"peerAuthentication,omitempty"`
	// How many different secrets this process has. Absent if it has none, or runs an earlier release.
	SecretCount int `json:"secretCount,omitempty"`
}

// A Group is one Raft group, as one replica sees it.
type Group struct {
	Leader     uint64 `json:"leader"`
	Term       uint64 `json:"term"`
	Applied    uint64 `json:"applied"`
	Locks      int    `json:"locks"`
	Token      string `json:"token"`                // the last fencing token that the group granted
	Majority   bool   `json:"majority"`             // whether a quorum responded
	LeaderName string `json:"leaderName,omitempty"` // name of the instance that hosts the leader
}

// A Slot is a partition of the fast tier: the locks whose names begin with "fast/". One replica, the slot owner, grants
// the slot's locks from its memory, without Raft.
type Slot struct {
	Slot         int       `json:"slot"`
	Owner        uint64    `json:"owner"` // ID of the owning replica
	Since        time.Time `json:"since"` // when the owner took the slot
	Names        int       `json:"names"` // number of locks in use, as reported by the owner
	Holds        int       `json:"holds"`
	Waits        int       `json:"waits"`
	Error        string    `json:"error,omitempty"`        // why the owner's counts are missing
	InstanceName string    `json:"instanceName,omitempty"` // of the owner, as in Member
}

// A Member is a replica of the cluster, or an instance.
type Member struct {
	Replica      uint64    `json:"replica"`
	Address      string    `json:"address"`
	Zone         string    `json:"zone,omitempty"`       // absent if unset, or without a quorum
	Voting       bool      `json:"voting"`               // whether the replica counts toward the quorum
	NonVoting    bool      `json:"nonVoting,omitempty"`  // whether the replica is configured never to vote; a new replica that is catching up has neither flag
	Leads        []int     `json:"leads,omitempty"`      // indexes of the groups that the replica leads
	MaxLevel     int       `json:"maxLevel,omitempty"`   // the highest feature level that the replica supports; absent if unknown
	Self         bool      `json:"self"`                 // whether this is the serving replica
	Reachable    *bool     `json:"reachable,omitempty"`  // absent if unknown, as for a member without a vote
	LastContact  time.Time `json:"lastContact,omitzero"` // when the serving replica or the leader last heard from this member
	Trouble      string    `json:"trouble,omitempty"`    // why a connection to the replica failed within the last minute
	TroubleAt    time.Time `json:"troubleAt,omitzero"`   // when that connection failed; absent if the trouble is a present condition
	Sessions     *int      `json:"sessions,omitempty"`   // absent without a quorum
	Holds        *int      `json:"holds,omitempty"`
	Waits        *int      `json:"waits,omitempty"`
	Clients      *int      `json:"clients,omitempty"`      // number of clients connected to the replica
	InstanceName string    `json:"instanceName,omitempty"` // with Options.Discover, its host; host@address if several share that, and the address if it is unknown
	Client       uint64    `json:"client,omitempty"`       // in "instances", the ID of the client that has the instance's sessions, holds and waits
	SecretCount  int       `json:"secretCount,omitempty"`  // in "instances", how many different secrets it has; absent if none or unknown
}

// A MemberChange is a membership change, automatic or manual.
type MemberChange struct {
	At           time.Time `json:"at"` // when this replica observed the change
	Replica      uint64    `json:"replica"`
	Address      string    `json:"address"`
	Step         string    `json:"step"`                   // the kind of change: "added", "removed", or "has vote" for a promotion to voter
	InstanceName string    `json:"instanceName,omitempty"` // as in Member
}

// Done is the response to an action (an administrative POST request). Despite the name, it is also the response to an
// action that is still in progress: Waiting is then set instead of the field Done.
type Done struct {
	Done    string `json:"done,omitempty"`    // the name of the action, such as "force-release", if it has completed
	Waiting string `json:"waiting,omitempty"` // with status 202, what the action waits for; repeat the request to continue

	// Set only by "quorumlock yield", which waits for the holders that it saw before the request: "held" if one of them
	// still has the lock, "lost" if they are gone and the lock is in its lock delay, and otherwise "released". It is
	// "unknown" if the tool could not tell.
	Outcome string `json:"outcome,omitempty"`

	// Set only by "raise-tokens": the token to which the cluster's tokens were raised.
	Floor string `json:"floor,omitempty"`

	// Set only by "run-job", once a process has taken the request.
	Run *RequestedRun `json:"run,omitempty"`
}

// Locks are locks.json: a page of the locks in use, by name.
type Locks struct {
	Stale    bool   `json:"stale,omitempty"` // there is no quorum, so the data is the replica's last known state
	Prefix   string `json:"prefix"`
	Find     string `json:"find,omitempty"`     // search text: a substring of a lock name or an owner, or a session ID
	Order    string `json:"order,omitempty"`    // empty to sort by name; "wait" (longest wait), "age" (oldest hold) and "queue" (longest queue) return a single page
	Limit    int    `json:"limit"`              // page size
	After    string `json:"after,omitempty"`    // cursor: the page starts after this name
	Previous string `json:"previous,omitempty"` // the "after" cursor of the previous page; empty if that is the first page
	Next     string `json:"next,omitempty"`     // the "after" cursor of the next page, if any
	More     bool   `json:"more,omitempty"`     // whether locks beyond the limit were omitted, when not sorted by name
	InUse    int    `json:"inUse"`              // total number of locks in use, regardless of the prefix
	Locks    []Lock `json:"locks"`
}

// A Lock is lock.json, and an element of lock lists: a lock with its holders and its wait queue.
type Lock struct {
	Stale        bool      `json:"stale,omitempty"` // there is no quorum, so the data is the replica's last known state
	Name         string    `json:"name"`
	Tier         string    `json:"tier"`                  // "strict" if the lock is replicated through Raft, otherwise "fast"
	Mode         string    `json:"mode,omitempty"`        // mode of the holders, or else of the first waiter
	Limit        int       `json:"limit,omitempty"`       // capacity of a counted lock (a semaphore), in permits
	Taken        int       `json:"taken,omitempty"`       // permits in use
	DelayedUntil time.Time `json:"delayedUntil,omitzero"` // end of the lock delay, which blocks grants after a holder has lost the lock
	Holders      []Holder  `json:"holders"`
	Waiters      []Waiter  `json:"waiters"`
	WaiterCount  int       `json:"waiterCount"`
	WaitingSince time.Time `json:"waitingSince,omitzero"` // when the oldest waiter started to wait
	From         int       `json:"from,omitempty"`        // number of waiters ahead of those listed
	NextFrom     int       `json:"nextFrom,omitempty"`    // the "from" parameter for the next page of waiters, if any
	Standby      bool      `json:"standby,omitempty"`     // the lock is that of an election or a job, so its waiters are no contention

	// Set if this is the shared lock of a spread. Only in elections.json and in the "spreads" of cluster.json.
	Spread *Spread `json:"spread,omitempty"`

	// Set if the lock is that of a singleton or a key. Only in lock.json, elections.json and the "elections" of cluster.json.
	Election *Election `json:"election,omitempty"`

	// Only in lock.json: the lock's recent changes that this replica has recorded, newest first, and the time since
	// which that list is complete.
	Changes      []Change  `json:"changes,omitempty"`
	ChangesSince time.Time `json:"changesSince,omitzero"`
}

// A Holder holds a lock.
type Holder struct {
	Session      string    `json:"session"`
	Owner        string    `json:"owner"`            // the session's display name, by default hostname/pid
	Replica      uint64    `json:"replica"`          // the replica ID, or the client ID for a client
	Client       bool      `json:"client,omitempty"` // whether the holder's process is a client, without a replica
	Hold         uint64    `json:"hold"`             // ID of this holder's lock request, unique within Session
	Mode         string    `json:"mode"`
	Token        string    `json:"token"`
	Value        string    `json:"value,omitempty"` // the value that the holder publishes, such as its address
	Slots        []int     `json:"slots,omitempty"` // permit indexes of a counted lock; unrelated to the slots of the fast tier
	Names        []string  `json:"names,omitempty"` // if several locks were acquired together, the names of all of them
	AcquiredAt   time.Time `json:"acquiredAt,omitzero"`
	LeaseUntil   time.Time `json:"leaseUntil,omitzero"`    // when the session may expire without a renewal
	HeldUntil    time.Time `json:"heldUntil,omitzero"`     // end of the maximum hold time (MaxHold): the lock is freed then, even if not released
	KeptUntil    time.Time `json:"keptUntil,omitzero"`     // end of the minimum hold time (MinHold): the lock is not freed earlier, even if released
	Released     bool      `json:"released,omitempty"`     // the holder has released the lock, but MinHold retains it
	Lingers      bool      `json:"lingers,omitempty"`      // the process may keep the lock cached while idle, and releases it when another caller requests it
	SessionWaits int       `json:"sessionWaits"`           // number of requests that the session has waiting for other locks; set only in lock.json
	InstanceName string    `json:"instanceName,omitempty"` // as in Member; set only in lock.json
}

// A Waiter waits for a lock.
type Waiter struct {
	Session      string    `json:"session"`
	Owner        string    `json:"owner"`
	Replica      uint64    `json:"replica"`          // the ID of the replica, or of the client if Client is set
	Client       bool      `json:"client,omitempty"` // whether the process is a client, without a replica
	Hold         uint64    `json:"hold"`             // ID of this waiter's own lock request, unique within Session
	Mode         string    `json:"mode"`
	Permits      int       `json:"permits,omitempty"` // permits requested of a counted lock
	Value        string    `json:"value,omitempty"`   // the value that the waiter publishes
	Names        []string  `json:"names,omitempty"`   // if several locks are requested together, the names of all of them
	Since        time.Time `json:"since,omitzero"`
	Ahead        int       `json:"ahead"`                  // number of waiters ahead in the queue
	BlockedBy    []string  `json:"blockedBy"`              // the sessions that hold the lock
	InstanceName string    `json:"instanceName,omitempty"` // as in Member; set only in lock.json
}

// Sessions are sessions.json: a page of the live sessions.
type Sessions struct {
	Stale    bool      `json:"stale,omitempty"` // there is no quorum, so the data is the replica's last known state
	Owner    string    `json:"owner,omitempty"` // filter: a substring of the owner
	Limit    int       `json:"limit"`
	After    string    `json:"after,omitempty"`    // cursor: the page starts after this session ID
	Total    int       `json:"total"`              // number of matches on all pages
	Previous string    `json:"previous,omitempty"` // the "after" cursor of the previous page; empty if that is the first page
	Next     string    `json:"next,omitempty"`     // the "after" cursor of the next page, if any
	Sessions []Session `json:"sessions"`
}

// A Session is a live session: the lease under which a process holds and waits for locks.
type Session struct {
	Stale        bool          `json:"stale,omitempty"` // there is no quorum, so the session may have ended
	ID           string        `json:"id"`
	Owner        string        `json:"owner"`
	Replica      uint64        `json:"replica"`          // the ID of the replica, or of the client if Client is set
	Client       bool          `json:"client,omitempty"` // whether the process is a client, without a replica
	TTL          time.Duration `json:"ttlNanoseconds"`
	OpenedAt     time.Time     `json:"openedAt,omitzero"`
	RenewedAt    time.Time     `json:"renewedAt,omitzero"`
	LeaseUntil   time.Time     `json:"leaseUntil,omitzero"`
	Holds        int           `json:"holds"`
	Waits        int           `json:"waits"`
	InstanceName string        `json:"instanceName,omitempty"` // as in Member
}

// Clients are clients.json: a page of the processes without a replica.
type Clients struct {
	Stale    bool     `json:"stale,omitempty"` // there is no quorum, so the data is the replica's last known state
	Owner    string   `json:"owner,omitempty"` // filter: a substring of the owner
	Limit    int      `json:"limit"`
	After    string   `json:"after,omitempty"`    // cursor: the page starts after this client ID
	Total    int      `json:"total"`              // number of matches on all pages
	Previous string   `json:"previous,omitempty"` // the "after" cursor of the previous page; empty if that is the first page
	Next     string   `json:"next,omitempty"`     // the "after" cursor of the next page, if any
	Clients  []Client `json:"clients"`
}

// A Client is a process without a replica. It locks through a connection to a replica.
type Client struct {
	Stale        bool          `json:"stale,omitempty"`   // there is no quorum, so the client may be gone
	Client       uint64        `json:"client"`            // the client ID
	Owner        string        `json:"owner"`             // owner of the client's first session; empty if it has none
	Replica      uint64        `json:"replica,omitempty"` // the replica that the client is connected to; absent if unknown
	LinkedAt     time.Time     `json:"linkedAt,omitzero"` // when the client connected to that replica
	RenewedAt    time.Time     `json:"renewedAt,omitzero"`
	TTL          time.Duration `json:"ttlNanoseconds"`
	Sessions     int           `json:"sessions"`
	Holds        int           `json:"holds"`
	Waits        int           `json:"waits"`
	InstanceName string        `json:"instanceName,omitempty"` // as in Member
	ReplicaName  string        `json:"replicaName,omitempty"`  // name of the instance that hosts that replica
}

// OneSession is session.json: a session with the locks that it holds and waits for.
type OneSession struct {
	Session
	Stale  bool   `json:"stale,omitempty"` // there is no quorum, so the data is the replica's last known state
	Held   []Lock `json:"held"`
	Waited []Lock `json:"waited"`        // the locks that the session is waiting for now
	Cut    bool   `json:"cut,omitempty"` // whether the lists are truncated
}

// Elections are elections.json: the locks that look like leader elections, because a waiter publishes a value, or else
// the holder. A spread is listed as its shared lock. Its keys are listed only with "all", with "find", or with a prefix that is
// longer than the spread's. A singleton that fails in all processes is listed although it has no lock.
type Elections struct {
	Stale     bool   `json:"stale,omitempty"` // there is no quorum, so the data is the replica's last known state
	Prefix    string `json:"prefix"`
	Find      string `json:"find,omitempty"` // search text, as in Locks; it also finds the keys of spreads
	All       bool   `json:"all,omitempty"`  // whether the filter is off and all locks are listed, to find elections that publish no value
	Limit     int    `json:"limit"`
	After     string `json:"after,omitempty"`    // cursor: the page starts after this name
	Previous  string `json:"previous,omitempty"` // the "after" cursor of the previous page; empty if that is the first page
	Next      string `json:"next,omitempty"`     // the "after" cursor of the next page, if any
	Elections []Lock `json:"elections"`
}

// Busiest is busiest.json: the names requested most through one replica.
type Busiest struct {
	Replica      uint64     `json:"replica"`
	Since        time.Time  `json:"since"` // when counting started
	Names        []BusyName `json:"names"`
	InstanceName string     `json:"instanceName,omitempty"` // as in Member
}

// A BusyName is a lock name with an estimate of its requests. Older requests count for less.
type BusyName struct {
	Name  string `json:"name"`
	Calls uint64 `json:"calls"` // the estimated number of requests
	Over  uint64 `json:"over"`  // the maximum overcount: the true number is between Calls - Over and Calls
}

// A Change is an event in the "events" stream, or in the history that a replica records.
type Change struct {
	Kind    string    `json:"kind"`
	At      time.Time `json:"at"` // when this replica observed the change
	Name    string    `json:"name,omitempty"`
	Session string    `json:"session,omitempty"`
	Owner   string    `json:"owner,omitempty"`
	Token   string    `json:"token,omitempty"`
	Mode    string    `json:"mode,omitempty"`
	Slots   []int     `json:"slots,omitempty"` // permit indexes of a counted lock
	Limit   int       `json:"limit,omitempty"` // for "resized", the new number of permits
	Value   string    `json:"value,omitempty"` // the value that the holder publishes
	Cause   string    `json:"cause,omitempty"` // why a hold or a wait ended, or a description of a cluster event
	Count   int       `json:"count,omitempty"` // if Kind is "skipped", the number of omitted events; if it is "lost", the number of locks when several losses were merged into this Change
}
