package exchange

import (
	"encoding/json"

	"github.com/quorumlock/quorumlock/internal/cluster/backup"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
)

// Revision is the revision of the messages, which an instance names in its hello. Releases up to d59d7776 name none.
const Revision = 1

// A Message is a request or its response. At most one of the fields of a request is set.
type Message struct {
	Report           *report.Report  `json:"report,omitempty"`             // describes the sender; absent from a request with Link, Call or Table
	ListsYou         bool            `json:"lists_you,omitempty"`          // the sender's list names the receiver
	ListsYourCluster bool            `json:"lists_your_cluster,omitempty"` // and most members in the receiver's latest report
	Stalled          bool            `json:"stalled,omitempty"`            // the sender's probe passes, since only silent addresses block a founding
	Promise          *report.Promise `json:"promise,omitempty"`            // set if the receiver is resuming

	// The fields of a request.
	Proposal   *report.Proposal `json:"proposal,omitempty"`
	Invitation *Invitation      `json:"invitation,omitempty"`
	Retire     uint64           `json:"retire,omitempty"`  // the replica that must hand over its duties
	Promote    uint64           `json:"promote,omitempty"` // the replica that must become a voter
	Link       *LinkRequest     `json:"link,omitempty"`    // turns the stream into a client's link
	Call       json.RawMessage  `json:"call,omitempty"`    // an administrative call for the receiver's replica
	Table      bool             `json:"table,omitempty"`   // asks for Rows

	// The fields of a response.
	Refusal   string            `json:"refusal,omitempty"`   // why the request was not carried out
	Carryover *backup.Carryover `json:"carryover,omitempty"` // answers an accepted proposal
	Rows      []Row             `json:"rows,omitempty"`
}

// An Invitation asks an instance to host a replica that was just added to the cluster in the sender's report.
type Invitation struct {
	Replica uint64      `json:"replica"`
	DiskID  peer.DiskID `json:"disk"` // the log has bound it to the replica ID
}

// A LinkRequest asks for a client's link to the receiver's replica.
type LinkRequest struct {
	Cluster string `json:"cluster"` // ID of the cluster that the sender follows
	Address string `json:"address"` // of the sender
}

// A Row describes an address that is listed or a member's. It travels between releases, so its keys must not change.
type Row struct {
	report.Label
	Name    string `json:"-"` // the host, host@address if that is shared, or the address if it is unknown
	Address string `json:"address"`
	Zone    string `json:"zone,omitempty"`
	Level   byte   `json:"level,omitempty"`
	Client  uint64 `json:"client,omitempty"`
	Replica uint64 `json:"replica,omitempty"`
	Voting  bool   `json:"voting,omitempty"`
	Answers bool   `json:"answers,omitempty"`
	Error   string `json:"error,omitempty"` // why it does not answer; empty if it was not asked

	SecretCount int `json:"secret_count,omitempty"` // 0 also if it is unknown
}
