package quorumlock

import (
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/queue"
)

// A reader answers the reads of the API, with the semantics that quorumlock.Node documents. A replica reads its own
// state, a client asks over its link, and the fast tier wraps either.
type reader interface {
	Describe(ctx context.Context, name string) (LockInfo, error)
	ListAfter(ctx context.Context, prefix, after string) iter.Seq2[LockInfo, error]
	Watch(ctx context.Context, prefix string, yield func(Event, error) bool)
	Sessions(ctx context.Context) ([]SessionInfo, error)
	Jobs(ctx context.Context, prefix string) ([]JobInfo, error)
}

const (
	// streamAhead is how many answers to one question may be on their way to a client, and streamAtOnce how many locks
	// and events are in one. The first answers of a list have streamAtFirst.
	streamAhead   = 4
	streamAtOnce  = 256
	streamAtFirst = 16
)

// A question is a read. What it asks says which of the other fields count.
type question struct {
	Number uint64
	What   string
	Group  int
	Name   string
	Prefix string
	After  string          // the last name that was read
	Hosted *hostedQuestion `json:",omitempty"`
}

// clipped cuts off what is too long to change the answer, since a question may be kept for long.
func (q question) clipped() question {
	for _, text := range []*string{&q.Name, &q.Prefix, &q.After} {
		*text = strings.Clone((*text)[:min(len(*text), wire.MaxName+1)])
	}
	return q
}

// What a question can ask.
const (
	askLock     = "lock"  // Name
	askLocks    = "locks" // Prefix, After: page after page, and then an empty one
	askSessions = "sessions"
	askClients  = "clients"
	askMembers  = "members"
	askJobs     = "jobs"   // Prefix
	askTick     = "tick"   // Name: the last one of a job, as the replica has it
	askQuorum   = "quorum" // Group: whether a majority answers
	askWatch    = "watch"  // Prefix: events in answer after answer
	askMore     = "more"   // Number, of a question with many answers: one was read
	askEnd      = "end"    // Number, of such a question
	askHosted   = "hosted" // Hosted: of a replica, what a hosted session wants in a slot
	askSlot     = "slot"   // of the owner of one: how much is in it
	askDetach   = "detach" // nothing: the client gives up what it holds, for its next incarnation
)

// An answer to a question. A watch has many.
type answer struct {
	Number  uint64
	Failed  bool // the replica could not tell in time: another one may
	Unknown bool // it does not know the question
	refusal
	Body json.RawMessage
}

// err returns the error of a question that another replica would not answer either, or nil.
func (a *answer) err() error {
	if a.Unknown {
		return fmt.Errorf("%w: the replica behind the link is of an older version, which cannot answer this: upgrade it", ErrFormat)
	}
	return a.refusal.err()
}

// A sentEvent is an event on its way to a client. JSON takes its Cause for that of the Event.
type sentEvent struct {
	Event
	Cause lockfsm.Cause `json:",omitempty"`
	Note  string        `json:",omitempty"`
}

// A hostedQuestion is what a hosted session wants in a slot of the fast tier. Its replica asks the owner, which has a session of its own
// for it, and keeps nothing of it: the next call may come to another replica.
type hostedQuestion struct {
	Op                        wire.Op // Take, Release or Close
	Session                   string  // by which the owner knows it
	Owner, Guest, Lock, Value string
	Token                     fencing.Token // to be released
	TTL, Wait, Delay          time.Duration
	Mode                      queue.Mode
	Permits, Limit            int
	MaxQueue                  uint32
	Quotas                    []Quota // which the owner counts for each slot by itself

	Number uint64        // of the claim, in a numbered session
	Age    time.Duration // for how long the asking replica has had the request
	Rejoin bool          // it has asked before, and the caller may have released the lock since
}

// A hostedAnswer is the answer to a hostedQuestion.
type hostedAnswer struct {
	Grant link.Grant
	Why   lockfsm.Cause
	Held  *HeldError  `json:",omitempty"`
	Mode  *ModeError  `json:",omitempty"`
	Quota *QuotaError `json:",omitempty"`
	Late  bool        `json:",omitempty"` // see errDelayed
}

type staleKey struct{}

// allowStale returns a context with which a reader on a replica asks no quorum.
func allowStale(ctx context.Context) context.Context { return context.WithValue(ctx, staleKey{}, true) }

// stale reports whether ctx comes from allowStale.
func stale(ctx context.Context) bool { return ctx != nil && ctx.Value(staleKey{}) != nil }
