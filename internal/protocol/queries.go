package protocol

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// Some JSON keys and query kinds in this file are former Go names. They are the wire format, and cannot change.

const (
	// StreamWindow is the maximum number of unacknowledged responses to one streaming query.
	StreamWindow = 4
	// StreamBatch is the number of locks or events that fill one response.
	StreamBatch = 256
	// FirstStreamBatch replaces StreamBatch for the first responses of a list.
	FirstStreamBatch = 16
	// MaxQueries is the number of queries with a single response that a client has in flight on one link.
	MaxQueries = 256
)

// A Query is a request that a client sends outside the log, usually a read. Kind determines which of the other fields
// are used.
type Query struct {
	Number  uint64        `json:"Number"`           // matches responses to the query
	Kind    string        `json:"What"`             // one of the Query constants
	Group   int           `json:"Group,omitzero"`   // index of a Raft group
	Name    string        `json:"Name,omitzero"`    // name of a lock or a job
	Prefix  string        `json:"Prefix,omitzero"`  // selects the names that start with it
	After   string        `json:"After,omitzero"`   // last lock name already received
	Notable bool          `json:"Notable,omitzero"` // the hint of PreferNotable
	OneLock bool          `json:"OneLock,omitzero"` // the hint of PreferOneLock
	OneJob  bool          `json:"OneJob,omitzero"`  // the hint of PreferOneJob
	Packing int           `json:"Packing,omitzero"` // the version of PackedLocks that the client reads, or 0
	Service *ServiceQuery `json:"Hosted,omitempty"` // a call of the lock service, the HTTP and gRPC API for other languages

	// Holder limits the response to a QueryLock to one hold. A server of revision 0 lists all holders.
	Holder HoldRef `json:"Holder,omitzero"`
}

// A HoldRef identifies a hold by the request that acquired it.
type HoldRef struct {
	Session sessions.ID `json:"Session"`
	Seq     uint64      `json:"Hold"`
}

// Holders is the response to a query with a Holder. Its encoding is a subset of a locktype.LockInfo's.
type Holders struct {
	Holders []HoldRef `json:"Holders"`
}

// TruncateStrings returns a copy of q with overlong strings cut to a length that yields the same response. This bounds
// memory, since a query may be retained for a long time.
func (q Query) TruncateStrings() Query {
	for _, text := range []*string{&q.Kind, &q.Name, &q.Prefix, &q.After} {
		*text = strings.Clone((*text)[:min(len(*text), wire.MaxName+1)])
	}
	return q
}

// Query kinds. Each comment lists the fields of Query that the kind uses, and its result.
const (
	QueryLock     = "lock"  // Name: the state of one lock
	QueryLocks    = "locks" // Prefix, After, Packing: pages of locks, ending with an empty page
	QuerySessions = "sessions"
	QueryClients  = "clients"
	QueryMembers  = "members"
	QueryJobs     = "jobs"   // Prefix, OneJob: the matching jobs
	QueryTick     = "tick"   // Name: a job's last tick (scheduled run), from the replica's local state
	QueryQuorum   = "quorum" // Group: succeeds if a quorum responds
	QueryWatch    = "watch"  // Prefix, Notable, OneLock, Packing: a stream of events
	QueryAck      = "more"   // Number: acknowledges one response of a streaming query
	QueryCancel   = "end"    // Number: cancels a streaming query
	QueryService  = "hosted" // Service: a lock-service request that a replica forwards to the owner of a slot (a shard of the in-memory fast tier)
	QuerySlot     = "slot"   // no fields: returns a slot's numbers of locks in use, of holds and of waits; sent on a connection to that slot
	QueryDetach   = "detach" // no fields: the process stops using its locks without releasing them, so that its successor can take over
)

// A Response is the reply to a Query. A streaming query, such as a watch, has many.
type Response struct {
	Number       uint64 `json:"Number"`           // number of the query
	ServerFailed bool   `json:"Failed,omitzero"`  // the replica could not answer; another replica may
	Unsupported  bool   `json:"Unknown,omitzero"` // the replica does not support this kind of query
	Last         bool   `json:"Last,omitzero"`    // this is the final response, so no QueryCancel is needed
	Rejection
	Body json.RawMessage `json:"Body"`
}

// Err returns the response's error if a retry on another replica would not help, and nil otherwise.
func (r *Response) Err() error {
	if r.Unsupported {
		return fmt.Errorf("%w: the connected replica is of an older version, which does not support this query: upgrade it", errs.ErrFormat)
	}
	return r.Rejection.Err()
}

// A SentEvent is the wire form of a watch event. Its Cause field shadows Event.Cause, an error, in the JSON encoding.
type SentEvent struct {
	locktype.Event
	Cause lockfsm.Cause `json:"Cause,omitempty"` // code of the error in Event.Cause
	Note  string        `json:"Note,omitempty"`  // detail text of that error

	Packed PackedLocks `json:"Packed,omitzero"` // in place of Event.Locks
}

// A ServiceQuery is a request of a lock-service session for a lock in a slot. The replica that received the call
// forwards it to the slot's owner, which keeps its own session for the caller. The forwarding replica keeps no state,
// because the next call may arrive at another replica.
type ServiceQuery struct {
	Op           wire.Op          `json:"Op"`                // AcquireWithOptions, Release or Close
	Session      string           `json:"Session"`           // key by which the slot owner identifies the session
	SessionOwner string           `json:"Owner,omitzero"`    // label that describes who uses the session
	Tenant       string           `json:"Guest,omitzero"`    // tenant (set of clients) whose limits apply
	Lock         string           `json:"Lock,omitzero"`     // name of the lock
	Value        string           `json:"Value,omitzero"`    // value to attach to the hold
	Token        fencing.Token    `json:"Token,omitzero"`    // token of the hold to release
	TTL          time.Duration    `json:"TTL,omitzero"`      // TTL of the session
	Wait         time.Duration    `json:"Wait,omitzero"`     // how long the request may wait for the lock
	Delay        time.Duration    `json:"Delay,omitzero"`    // how long the lock stays unavailable if the hold is lost
	Mode         queue.Mode       `json:"Mode,omitzero"`     // requested lock mode
	Permits      int              `json:"Permits,omitzero"`  // number of permits requested
	Limit        int              `json:"Limit,omitzero"`    // total number of permits of the semaphore
	MaxQueue     uint32           `json:"MaxQueue,omitzero"` // limit on the length of the wait queue
	Quotas       []locktype.Quota `json:"Quotas,omitzero"`   // the tenant's quotas, which each slot enforces separately

	Number uint64        `json:"Number"` // the caller's number for the lock request; 0 if it does not number them
	Age    time.Duration `json:"Age"`    // time since the request reached the forwarding replica
	// Rejoin marks a query without a number that may only attach to a claim that the slot's owner already has. It must not
	// acquire the lock anew.
	Rejoin bool `json:"Rejoin,omitzero"`
}

// A ServiceResponse is the reply to a ServiceQuery. It carries a grant or the reason for a failure.
type ServiceResponse struct {
	Grant             link.Grant           `json:"Grant,omitzero"`
	Cause             lockfsm.Cause        `json:"Why,omitzero"` // why the call failed, unless a field below says so
	HeldErr           *locktype.HeldError  `json:"Held,omitempty"`
	ModeErr           *locktype.ModeError  `json:"Mode,omitempty"`
	QuotaErr          *locktype.QuotaError `json:"Quota,omitempty"`
	PossibleDuplicate bool                 `json:"Late,omitempty"` // the request was rejected as a possible late duplicate
}
