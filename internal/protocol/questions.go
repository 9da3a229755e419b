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
)

const (
	// StreamWindow is how many answers to one question may be on their way to a client, and StreamBatch how many locks
	// and events are in one. The first answers of a list have FirstStreamBatch.
	StreamWindow     = 4
	StreamBatch      = 256
	FirstStreamBatch = 16
)

// A Query is a read. What it asks says which of the other fields count.
type Query struct {
	Number  uint64        `json:"Number"`
	Kind    string        `json:"What"`
	Group   int           `json:"Group,omitzero"`
	Name    string        `json:"Name,omitzero"`
	Prefix  string        `json:"Prefix,omitzero"`
	After   string        `json:"After,omitzero"` // the last name that was read
	Service *ServiceQuery `json:"Hosted,omitempty"`
}

// Clipped cuts off what is too long to change the answer, since a question may be kept for long.
func (q Query) Clipped() Query {
	for _, text := range []*string{&q.Name, &q.Prefix, &q.After} {
		*text = strings.Clone((*text)[:min(len(*text), wire.MaxName+1)])
	}
	return q
}

// What a question can ask.
const (
	QueryLock     = "lock"  // Name
	QueryLocks    = "locks" // Prefix, After: page after page, and then an empty one
	QuerySessions = "sessions"
	QueryClients  = "clients"
	QueryMembers  = "members"
	QueryJobs     = "jobs"   // Prefix
	QueryTick     = "tick"   // Name: the last one of a job, as the replica has it
	QueryQuorum   = "quorum" // Group: whether a majority answers
	QueryWatch    = "watch"  // Prefix: events in answer after answer
	QueryAck      = "more"   // Number, of a question with many answers: one was read
	QueryCancel   = "end"    // Number, of such a question
	QueryService  = "hosted" // Hosted: of a replica, what a hosted session wants in a slot
	QuerySlot     = "slot"   // of the owner of one: how much is in it
	QueryDetach   = "detach" // nothing: the client gives up what it holds, for its next incarnation
)

// An Response to a question. A watch has many.
type Response struct {
	Number  uint64 `json:"Number"`
	Failed  bool   `json:"Failed,omitzero"`  // the replica could not tell in time: another one may
	Unknown bool   `json:"Unknown,omitzero"` // it does not know the question
	Last    bool   `json:"Last,omitzero"`    // the replica has forgotten the question, and needs no QueryCancel
	Rejection
	Body json.RawMessage `json:"Body"`
}

// Err returns the error of a question that another replica would not answer either, or nil.
func (a *Response) Err() error {
	if a.Unknown {
		return fmt.Errorf("%w: the replica behind the link is of an older version, which cannot answer this: upgrade it", errs.ErrFormat)
	}
	return a.Rejection.Err()
}

// A SentEvent is an event on its way to a client. JSON takes its Cause for that of the Event.
type SentEvent struct {
	locktype.Event
	Cause lockfsm.Cause `json:"Cause,omitempty"`
	Note  string        `json:"Note,omitempty"`
}

// A ServiceQuery is what a hosted session wants in a slot of the fast tier. Its replica asks the owner, which has a session of its own
// for it, and keeps nothing of it: the next call may come to another replica.
type ServiceQuery struct {
	Op       wire.Op          `json:"Op"`      // Take, Release or Close
	Session  string           `json:"Session"` // by which the owner knows it
	Owner    string           `json:"Owner,omitzero"`
	Tenant   string           `json:"Guest,omitzero"`
	Lock     string           `json:"Lock,omitzero"`
	Value    string           `json:"Value,omitzero"`
	Token    fencing.Token    `json:"Token,omitzero"` // to be released
	TTL      time.Duration    `json:"TTL,omitzero"`
	Wait     time.Duration    `json:"Wait,omitzero"`
	Delay    time.Duration    `json:"Delay,omitzero"`
	Mode     queue.Mode       `json:"Mode,omitzero"`
	Permits  int              `json:"Permits,omitzero"`
	Limit    int              `json:"Limit,omitzero"`
	MaxQueue uint32           `json:"MaxQueue,omitzero"`
	Quotas   []locktype.Quota `json:"Quotas,omitzero"` // which the owner counts for each slot by itself

	Number uint64        `json:"Number"`          // of the claim, in a numbered session
	Age    time.Duration `json:"Age"`             // for how long the asking replica has had the request
	Rejoin bool          `json:"Rejoin,omitzero"` // it has asked before, and the caller may have released the lock since
}

// A ServiceResponse is the answer to a ServiceQuery.
type ServiceResponse struct {
	Grant link.Grant           `json:"Grant,omitzero"`
	Cause lockfsm.Cause        `json:"Why,omitzero"`
	Held  *locktype.HeldError  `json:"Held,omitempty"`
	Mode  *locktype.ModeError  `json:"Mode,omitempty"`
	Quota *locktype.QuotaError `json:"Quota,omitempty"`
	Late  bool                 `json:"Late,omitempty"` // see lockservice.ErrDelayed
}
