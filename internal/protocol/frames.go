package protocol

import (
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// The first byte of a frame says what follows.
const (
	FrameHello     = 'h' // client: a hello
	FrameEntry     = 'e' // client: the number of a group, and an entry for its log
	FrameQuery     = 'q' // client: a question
	FrameWelcome   = 'w' // replica: a welcome
	FrameSnapshot  = 's' // replica: the number of a group, and an excerpt of its state
	FrameNotices   = 'n' // replica: effects that came after it
	FrameLeader    = 'l' // replica: a LeaderNotice
	FrameResponse  = 'a' // replica: an answer
	FrameRejection = 'v' // replica: a verdict
	FrameOffer     = 'o' // replica to replica, first of all: which slot it hands over
	FrameSlot      = 'f' // to a replica, first of all: a SlotHello
	FrameCluster   = 'c' // replica: a ClusterRef, once the cluster has an id, and first of all over a link to a slot
	FrameConfirm   = 'y' // replica, before it begins an incarnation: is the client still there? Client: it is
	FrameMux       = 't' // to a replica, first of all: a SlotHello without a slot, for a connection that has only streams
	FrameStreams   = 'x' // either end: records of the streams that the connection carries; see package mux
)

// IsStreams reports whether a frame is of the kind FrameStreams.
func IsStreams(frame []byte) bool { return len(frame) > 0 && frame[0] == FrameStreams }

// ErrMalformed ends a link over which something came that neither end says.
var ErrMalformed = errors.New("quorumlock: malformed frame of a client")

// JSONFrame returns a frame of a kind with v as JSON.
func JSONFrame(kind byte, v any) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		panic(err) // no type here can fail
	}
	return append([]byte{kind}, b...)
}

// ReadJSON decodes what JSONFrame has encoded.
func ReadJSON(frame []byte, v any) error {
	if err := json.Unmarshal(frame[1:], v); err != nil {
		return fmt.Errorf("%w: %.256v", ErrMalformed, err) // json quotes a number of any length, and this is logged
	}
	return nil
}

// GroupFrame is a frame that is about one group.
func GroupFrame(kind byte, group int, b []byte) []byte {
	frame := make([]byte, 0, 2+len(b))
	return append(append(frame, kind, byte(group)), b...)
}

// SplitGroup returns which of so many groups a frame is about, and what it says.
func SplitGroup(frame []byte, groups int) (group int, body []byte, err error) {
	if len(frame) < 2 || int(frame[1]) >= groups {
		return 0, nil, fmt.Errorf("%w: no such group", ErrMalformed)
	}
	return int(frame[1]), frame[2:], nil
}

// NoticeOf is what a client is told of an effect. Its texts are those of the effect.
func NoticeOf(group int, e *lockfsm.Effect) wire.Notice {
	return wire.Notice{Group: uint64(group), Kind: uint8(e.Kind), Cause: uint8(e.Cause), Session: e.Session, Hold: e.Hold,
		N: e.N, Token: e.Token, Name: e.Name, Note: e.Note}
}

// EffectOf is the inverse of NoticeOf.
func EffectOf(x *wire.Notice) lockfsm.Effect {
	return lockfsm.Effect{Kind: lockfsm.Kind(x.Kind), Cause: lockfsm.Cause(x.Cause), Session: x.Session, Hold: x.Hold,
		N: x.N, Token: x.Token, Name: x.Name, Note: x.Note}
}

// ClientMayPropose reports whether a client may give a command. The others end what belongs to somebody else, or are for
// replicas alone.
func ClientMayPropose(client uint64, c *wire.Command) bool {
	switch c.Op {
	case wire.Open, wire.Close, wire.Acquire, wire.Release, wire.Cancel, wire.Take, wire.Linger, wire.WriteBack, wire.Start,
		wire.Downgrade, wire.Publish, wire.HandOver, wire.ClaimTick, wire.RequestYield, wire.Resize, wire.ForgetJob:
		return true
	case wire.Evict:
		return c.Extras.Target.Replica == client
	}
	return false
}

// A LeaderNotice says who leads, and while nobody does, who is missing.
type LeaderNotice struct {
	Group   int    `json:"Group"`
	Replica uint64 `json:"Replica"`
	Term    uint64 `json:"Term"`
	Missing string `json:"Missing,omitempty"`
	Slow    bool   `json:"Slow,omitempty"` // the replica that speaks is much slower than another
}

// RenewalBatchDelay is how long a replica gathers renewals of clients with a TTL. A client renews after a quarter of it, and once more
// if it hears nothing for an election timeout. Even the second renewal is to be in time: the client gives the link up after
// half its TTL. No honest client has a TTL that asks for more than four rounds in an election timeout.
func RenewalBatchDelay(ttl, election time.Duration) time.Duration {
	return max(min(ttl/4-election, election*4/5), election/4)
}
