package protocol

import (
	"encoding/hex"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/sessions"
)

// HandshakeTimeout is how long one replica has to welcome a client. That takes several round trips between replicas, each of
// which may last a fifth of the election timeout.
func HandshakeTimeout(election time.Duration) time.Duration { return 2 * max(election, time.Second) }

// A Hello is the first frame of a client.
type Hello struct {
	Secret []byte        `json:"Secret"` // by which the client is known again
	TTL    time.Duration `json:"TTL"`
	Level  byte          `json:"Level"` // the highest feature level that it speaks

	ResumeNonce uint64 `json:"Mark"`   // of a client that can be resumed: tells its incarnation from those that begin at the same time
	Client      uint64 `json:"Client"` // which it was, and from where it counted, over a link before
	FirstBatch  uint64 `json:"First"`

	Digests []lockfsm.Digest `json:"Known"` // by group: what it knows to have there

	// Older versions send none of these.
	Attempt           uint64      `json:"Link"`             // counts the attempts of the process, from 1
	Cluster           *ClusterRef `json:"Home,omitempty"`   // the cluster that it wants; nil for any
	MaxPreviousNumber uint64      `json:"Former,omitempty"` // its highest number in other clusters

	Dormancy bool `json:"Dormancy,omitempty"` // to a slot: the client would send no renewal while it is idle
}

// A Welcome is the answer to a hello.
type Welcome struct {
	Client          sessions.ID   `json:"Client"`
	Cluster         string        `json:"Cluster"` // its name
	Replica         uint64        `json:"Replica"` // that speaks
	Groups          int           `json:"Groups"`
	ElectionTimeout time.Duration `json:"ElectionTimeout"`
	RejectReason    string        `json:"Refused"` // why not, or ""
	Rejection

	ID      string `json:"ID,omitempty"` // of the cluster, and of the one whose backup it restored, if they have one
	Parent  string `json:"Parent,omitempty"`
	Foreign bool   `json:"Stranger,omitempty"` // the client is of another cluster
	Healthy bool   `json:"Serves,omitempty"`   // and that is the only reason to refuse it

	Streams  bool     `json:"Streams,omitempty"`  // the link may carry links to slots
	Owners   []uint64 `json:"Owners,omitempty"`   // as in Vouch
	Dormancy bool     `json:"Dormancy,omitempty"` // of a slot: the client does not expire while it is linked and idle

	// To a client that can be resumed:
	FirstBatch     uint64        `json:"First"`     // from where this incarnation counts its batches
	TTL            time.Duration `json:"TTL"`       // by which the cluster knows it
	PreviousActive bool          `json:"Relied"`    // a former incarnation has not given up what it holds
	TakenOver      bool          `json:"TakenOver"` // another one has begun after this one
}

// A SlotHello says to which slot of the fast tier a client is to be linked. A replica that passes the link on says whose it is.
type SlotHello struct {
	Slot int    `json:"Slot"`
	Name string `json:"Name"`
	Host string `json:"Host"`

	// From a client, unless it is of an older version: its cluster, and its secret there.
	Cluster *ClusterRef `json:"Home,omitempty"`
	Secret  []byte      `json:"Secret,omitempty"`
}

// ReadSlotHello decodes a frame with a SlotHello.
func ReadSlotHello(frame []byte) (h SlotHello, err error) {
	if err = ReadJSON(frame, &h); err == nil && (h.Slot < 0 || h.Slot >= shard.Slots) {
		err = ErrMalformed
	}
	return h, err
}

// A ClusterConfirmation answers a SlotHello of a client of the replica's own cluster.
type ClusterConfirmation struct {
	ClusterRef
	// Older versions send neither.
	Replica uint64   `json:"Replica"` // that speaks
	Owners  []uint64 `json:"Owners"`  // by slot: who owns it or would be asked to; a hint
}

// A ClusterRef names a cluster. The name alone does not tell it from one that was created again.
type ClusterRef struct {
	Name string `json:"Name"`
	ID   string `json:"ID,omitempty"` // in hex; empty if the cluster has none, or it is not known
}

// String returns the name, with the id if there is one.
func (c ClusterRef) String() string {
	if c.ID == "" {
		return c.Name
	}
	return c.Name + " with id " + c.ID
}

// FormatID returns an id as frames carry it.
func FormatID(id [16]byte) string {
	if id == ([16]byte{}) {
		return ""
	}
	return hex.EncodeToString(id[:])
}

// ClientLevel is the lowest feature level of a release that serves clients and the lock service. It also has resumable
// clients and bundles.
const ClientLevel = 8
