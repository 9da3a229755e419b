package quorumlock

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
)

// The first byte of a frame says what follows.
const (
	frameHello    = 'h' // client: a hello
	frameEntry    = 'e' // client: the number of a group, and an entry for its log
	frameQuestion = 'q' // client: a question
	frameWelcome  = 'w' // replica: a welcome
	frameState    = 's' // replica: the number of a group, and an excerpt of its state
	frameNotices  = 'n' // replica: effects that came after it
	frameLeader   = 'l' // replica: a leaderNotice
	frameAnswer   = 'a' // replica: an answer
	frameVerdict  = 'v' // replica: a verdict
	frameOffer    = 'o' // replica to replica, first of all: which slot it hands over
	frameSlot     = 'f' // to a replica, first of all: a slotHello
	frameCluster  = 'c' // replica: a clusterRef, once the cluster has an id, and first of all over a link to a slot
	frameConfirm  = 'y' // replica, before it begins an incarnation: is the client still there? Client: it is
)

// errLink ends a link over which something came that neither end says.
var errLink = errors.New("quorumlock: malformed frame of a client")

// jsonFrame returns a frame of a kind with v as JSON.
func jsonFrame(kind byte, v any) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		panic(err) // no type here can fail
	}
	return append([]byte{kind}, b...)
}

// readJSON decodes what jsonFrame has encoded.
func readJSON(frame []byte, v any) error {
	if err := json.Unmarshal(frame[1:], v); err != nil {
		return fmt.Errorf("%w: %w", errLink, err)
	}
	return nil
}

// groupFrame is a frame that is about one group.
func groupFrame(kind byte, group int, b []byte) []byte {
	frame := make([]byte, 0, 2+len(b))
	return append(append(frame, kind, byte(group)), b...)
}

// splitGroup returns which of so many groups a frame is about, and what it says.
func splitGroup(frame []byte, groups int) (group int, body []byte, err error) {
	if len(frame) < 2 || int(frame[1]) >= groups {
		return 0, nil, fmt.Errorf("%w: no such group", errLink)
	}
	return int(frame[1]), frame[2:], nil
}

// noticeOf is what a client is told of an effect. Its texts are those of the effect.
func noticeOf(group int, e *lockfsm.Effect) wire.Notice {
	return wire.Notice{Group: uint64(group), Kind: uint8(e.Kind), Cause: uint8(e.Cause), Session: e.Session, Hold: e.Hold,
		N: e.N, Token: e.Token, Name: e.Name, Note: e.Note}
}

// effectOf is the inverse of noticeOf.
func effectOf(x *wire.Notice) lockfsm.Effect {
	return lockfsm.Effect{Kind: lockfsm.Kind(x.Kind), Cause: lockfsm.Cause(x.Cause), Session: x.Session, Hold: x.Hold,
		N: x.N, Token: x.Token, Name: x.Name, Note: x.Note}
}

// ofClient reports whether a client may give a command. The others end what belongs to somebody else, or are for
// replicas alone.
func ofClient(client uint64, c *wire.Command) bool {
	switch c.Op {
	case wire.Open, wire.Close, wire.Acquire, wire.Release, wire.Cancel, wire.Take, wire.Linger, wire.Settle, wire.Start,
		wire.Downgrade, wire.Publish, wire.HandOver, wire.Claim, wire.Ask, wire.Resize, wire.Forget:
		return true
	case wire.Evict:
		return c.More.Who.Replica == client
	}
	return false
}

// A leaderNotice says who leads, and while nobody does, who is missing.
type leaderNotice struct {
	Group         int
	Replica, Term uint64
	Missing       string `json:",omitempty"`
}

// omitted is what a replica took out of a batch: an acquire or a call, by its number.
type omitted struct {
	Group               int
	Session, Hold, Call uint64
}

// A verdict says why.
type verdict struct {
	omitted
	Late bool // it is not decided yet, and another verdict follows
	refusal
}

// A refusal is why a replica does not do what a client asks. The zero refusal is none.
type refusal struct {
	Denied string      `json:",omitempty"` // by the application, and why
	Busy   string      `json:",omitempty"`
	Quota  *QuotaError `json:",omitempty"`
}

// refusalFor returns the refusal that carries err over a link.
func refusalFor(err error) (r refusal) {
	switch {
	case err == nil, errors.As(err, &r.Quota):
		return r
	case errors.Is(err, link.ErrCrowded):
		return refusal{Busy: err.Error()}
	}
	return refusal{Denied: cmp.Or(err.Error(), "no reason given")}
}

// err returns the error that the refusal carries, or nil.
func (r *refusal) err() error {
	switch {
	case r.Denied != "":
		return fmt.Errorf("%w: %s", ErrDenied, r.Denied)
	case r.Quota != nil:
		return r.Quota
	case r.Busy != "":
		return fmt.Errorf("%w: %s", ErrBusy, r.Busy)
	}
	return nil
}

// kind is what the refusal counts as.
func (r *refusal) kind() Refusal {
	switch {
	case r.Denied != "":
		return RefusalDenied
	case r.Quota != nil:
		return RefusalQuota
	}
	return RefusalBusy
}

// roundOf is how long a replica gathers renewals of clients with a TTL. A client renews after a quarter of it, and once more
// if it hears nothing for an election timeout. Even the second renewal is to be in time: the client gives the link up after
// half its TTL. No honest client has a TTL that asks for more than four rounds in an election timeout.
func roundOf(ttl, election time.Duration) time.Duration {
	return max(min(ttl/4-election, election*4/5), election/4)
}

// A nearServer is the end of a link in the same process as its client. It takes entries without their encoding.
type nearServer interface {
	// hearDecoded applies an entry. It takes a value, since a pointer would escape to the heap.
	hearDecoded(group int, e wire.Entry)
}

// A nearClient is the client of a nearServer. It takes notices without their encoding.
type nearClient interface {
	hearTold(notices []wire.Notice)
}
