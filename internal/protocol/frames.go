package protocol

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// Frame types. The first byte of a frame is its type. Each comment gives the sender and the payload.
const (
	FrameHello        = 'h' // client: a Hello
	FrameEntry        = 'e' // client: the index of a Raft group and an entry for its log
	FrameQuery        = 'q' // client: a Query
	FrameWelcome      = 'w' // replica: a Welcome
	FrameSnapshot     = 's' // replica: a group index and a snapshot of the client's state in that group
	FrameNotices      = 'n' // replica: notices, which report the changes to the client's state since that snapshot
	FrameLeader       = 'l' // replica: the leader of a group, as a LeaderNotice
	FrameResponse     = 'a' // replica: a Response
	FrameRejection    = 'v' // replica: a RequestRejection
	FrameHandover     = 'o' // owner of a slot (a shard of the in-memory fast tier), to another replica: an offer of the slot; the owner sends a second, empty frame once it has given the slot up
	FrameSlot         = 'f' // client or relaying replica, as the first frame of a link (connection) to a slot: a SlotHello
	FrameCluster      = 'c' // replica: a SlotHelloResponse; from release d59d7776 also a ClusterRef, once a cluster that welcomed the client without an ID has one
	FrameConfirmHello = 'y' // replica, to check that a Hello is not stale: no payload; the client echoes it before it may take over an earlier process's sessions
	FrameMux          = 't' // relaying replica and owner, as the first frame of a multiplexed connection between them: an empty JSON object
	FrameStreams      = 'x' // either end: records of the multiplexed streams; see package mux

	FrameOpen      = 'p' // client or relaying replica, in place of FrameSlot and FrameHello: see SlotOpen
	FrameOpened    = 'd' // owner of a slot: a SlotOpened
	FrameOwners    = 'm' // replica, when a slot has moved: the owner of each slot, or 0, as a JSON array
	FrameResponses = 'r' // replica or owner, in place of FrameResponse: a ResponseChunk

	// FrameConsolidate is like the offer of FrameHandover, from an owner that could keep the slot. Release d59d7776 ignores it,
	// and so does not pass the slot on to an owner of its own choice.
	FrameConsolidate = 'g'
)

// IsStreamsFrame reports whether a frame is of type FrameStreams.
func IsStreamsFrame(frame []byte) bool { return len(frame) > 0 && frame[0] == FrameStreams }

// ErrMalformed is returned for a frame that violates the protocol. The receiver closes the link.
var ErrMalformed = errors.New("quorumlock: malformed frame in the client protocol")

// JSONFrame returns a frame of the given type whose payload is v encoded as JSON.
func JSONFrame(kind byte, v any) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		panic(err) // every frame type can be marshaled
	}
	return append([]byte{kind}, b...)
}

// ReadJSON decodes the payload of a frame built by JSONFrame into v.
func ReadJSON(frame []byte, v any) error {
	if err := json.Unmarshal(frame[1:], v); err != nil {
		return fmt.Errorf("%w: %.256v", ErrMalformed, err) // truncated for logs: json's error may quote a number of any length
	}
	return nil
}

// GroupFrame returns a frame of the given type whose payload is a group index followed by b.
func GroupFrame(kind byte, group int, b []byte) []byte {
	frame := make([]byte, 0, 2+len(b))
	return append(append(frame, kind, byte(group)), b...)
}

// SplitGroup returns the group index and the body of a frame built by GroupFrame. The index must be less than groups.
func SplitGroup(frame []byte, groups int) (group int, body []byte, err error) {
	if len(frame) < 2 || int(frame[1]) >= groups {
		return 0, nil, fmt.Errorf("%w: no such group", ErrMalformed)
	}
	return int(frame[1]), frame[2:], nil
}

// NoticeOf converts an effect (a result of an applied entry) to the notice that is sent to a client. The notice shares
// the effect's strings.
func NoticeOf(group int, e *lockfsm.Effect) wire.Notice {
	return wire.Notice{Group: uint64(group), Kind: uint8(e.Kind), Cause: uint8(e.Cause), Session: e.Session, RequestSeq: e.RequestSeq,
		N: e.N, Token: e.Token, Name: e.Name, Note: e.Note}
}

// EffectOf is the inverse of NoticeOf.
func EffectOf(x *wire.Notice) lockfsm.Effect {
	return lockfsm.Effect{Kind: lockfsm.Kind(x.Kind), Cause: lockfsm.Cause(x.Cause), Session: x.Session, RequestSeq: x.RequestSeq,
		N: x.N, Token: x.Token, Name: x.Name, Note: x.Note}
}

// ClientMayPropose reports whether a client may propose a command. The other commands either end the holds or sessions
// of other processes or are reserved for replicas.
func ClientMayPropose(client uint64, c *wire.Command) bool {
	switch c.Op {
	case wire.Open, wire.Close, // sessions
		wire.Acquire, wire.Release, wire.Cancel, wire.AcquireWithOptions, // lock requests
		wire.AcquireCached, wire.WriteBack, // start and end the client's caching of a lock
		wire.ConfirmGrant, wire.Downgrade, wire.Publish, wire.HandOver, // change one of the client's holds, or its value
		wire.ClaimTick, wire.RequestYield, wire.Resize, wire.ForgetJob: // claim a scheduled run of a job, and manage locks and jobs
		return true
	case wire.Evict: // a client may end only its own sessions
		sessionOwner := c.Extras.Target.Replica // clients and replicas share one ID space
		return sessionOwner == client
	}
	return false
}

// A LeaderNotice reports the leader of a group or, while there is none, which replicas are unreachable.
type LeaderNotice struct {
	Group   int    `json:"Group"`   // index of the Raft group
	Replica uint64 `json:"Replica"` // the leader; 0 if there is none
	Term    uint64 `json:"Term"`
	Outage  string `json:"Missing,omitempty"` // set while there is no quorum: a text that describes the unreachable replicas
	Slow    bool   `json:"Slow,omitempty"`    // the sender's CPU or disk delays far exceed a peer's, so the client should switch replicas
	MoveTo  uint64 `json:"MoveTo,omitempty"`  // the owner of the fast tier, if the sender relays so much that the client should move there
}

// RenewalBatchDelay returns how long a replica may batch the renewals of clients with the given TTL. A client renews
// after a quarter of its TTL, retries after an election timeout without a response, and abandons the link after half
// its TTL. The delay is short enough for even the retry to succeed in time. It is at least a quarter of an election
// timeout, which limits the rate of batches and is still short enough for the smallest TTL allowed, five election
// timeouts.
func RenewalBatchDelay(ttl, election time.Duration) time.Duration {
	return max(min(ttl/4-election, election*4/5), election/4)
}

// SlotRenewalDelay returns how long a replica may hold back a client's renewal for a slot, to share a frame with others.
func SlotRenewalDelay(election time.Duration) time.Duration { return election / 10 }

// renewalAckPrefix begins a slot's frame with one notice, of a renewal: the type, count, field count, group and kind.
var renewalAckPrefix = wire.AppendNotices([]byte{FrameNotices}, []wire.Notice{{Kind: uint8(lockfsm.Renewed)}})[:5]

// IsRenewalAck reports whether a frame from a slot acknowledges a renewal, and reports nothing else.
func IsRenewalAck(frame []byte) bool { return bytes.HasPrefix(frame, renewalAckPrefix) }
