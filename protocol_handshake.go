package quorumlock

import (
	"encoding/hex"
	"time"

	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/sessions"
)

const (
	// greetTime is how long one replica has to welcome a client, at most.
	greetTime = 2 * time.Second
)

// A hello is the first frame of a client.
type hello struct {
	Secret []byte // by which the client is known again
	TTL    time.Duration
	Level  byte // the highest feature level that it speaks

	Mark   uint64 // of a client that can be resumed: tells its incarnation from those that begin at the same time
	Client uint64 // which it was, and from where it counted, over a link before
	First  uint64

	Known []lockfsm.Sum // by group: what it knows to have there

	// Older versions send none of these.
	Link   uint64      // counts the attempts of the process, from 1
	Home   *clusterRef `json:",omitempty"` // the cluster that it wants; nil for any
	Former uint64      `json:",omitempty"` // its highest number in other clusters
}

// A welcome is the answer to a hello.
type welcome struct {
	Client          sessions.ID
	Cluster         string // its name
	Replica         uint64 // that speaks
	Groups          int
	ElectionTimeout time.Duration
	Refused         string // why not, or ""
	refusal

	ID, Parent string `json:",omitempty"` // of the cluster, and of the one whose backup it restored, if they have one
	Stranger   bool   `json:",omitempty"` // the client is of another cluster
	Serves     bool   `json:",omitempty"` // and that is the only reason to refuse it

	// To a client that can be resumed:
	First     uint64        // from where this incarnation counts its batches
	TTL       time.Duration // by which the cluster knows it
	Relied    bool          // a former incarnation has not given up what it holds
	TakenOver bool          // another one has begun after this one
}

// A slotHello says to which slot of the fast tier a client is to be linked. A replica that passes the link on says whose it is.
type slotHello struct {
	Slot       int
	Name, Host string

	// From a client, unless it is of an older version: its cluster, and its secret there.
	Home   *clusterRef `json:",omitempty"`
	Secret []byte      `json:",omitempty"`
}

// readSlotHello decodes a frame with a slotHello.
func readSlotHello(frame []byte) (h slotHello, err error) {
	if err = readJSON(frame, &h); err == nil && (h.Slot < 0 || h.Slot >= fastSlots) {
		err = errLink
	}
	return h, err
}

// A clusterRef names a cluster. The name alone does not tell it from one that was created again.
type clusterRef struct {
	Name string
	ID   string `json:",omitempty"` // in hex; empty if the cluster has none, or it is not known
}

func (c clusterRef) String() string {
	if c.ID == "" {
		return c.Name
	}
	return c.Name + " with id " + c.ID
}

// idText returns an id as frames carry it.
func idText(id [16]byte) string {
	if id == ([16]byte{}) {
		return ""
	}
	return hex.EncodeToString(id[:])
}
