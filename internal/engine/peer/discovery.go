package peer

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
)

// A process with an empty data directory has no replica ID, so it cannot send a hello (handshake message). To find a
// cluster or bootstrap one, it sends a Query instead, and answers the queries of other processes.

// A Query asks the process at an address to describe itself.
type Query struct {
	// JoinRequest, if set, also asks a member to admit the sender to its cluster.
	JoinRequest *JoinRequest `json:"applicant,omitempty"`
}

// A JoinRequest identifies a process with an empty data directory that wants to join a cluster.
type JoinRequest struct {
	Address string `json:"address"` // advertised address
	DiskID  DiskID `json:"storage"` // random ID of the data directory
}

// A QueryResponse describes the process that received a Query. Some JSON keys differ from the field names, and must
// stay as they are for compatibility with other releases.
type QueryResponse struct {
	Cluster string `json:"cluster"` // cluster name
	Address string `json:"address"` // advertised address
	DiskID  DiskID `json:"storage"`
	Groups  int    `json:"groups"` // number of Raft groups
	Level   byte   `json:"level"`  // highest supported feature level (version of the log format)

	Peers []string `json:"peers,omitempty"` // the configured address list

	// These fields are set by a process with an empty data directory. A bootstrap ID is a digest of the initial
	// members' disk IDs.
	Backup             string `json:"backup,omitempty"`    // checksum of the backup that it would restore
	ConfirmedBootstrap string `json:"confirmed,omitempty"` // bootstrap ID that it has agreed to
	ProposedBootstrap  string `json:"seen,omitempty"`      // bootstrap ID that its last discovery round would produce
	SawCluster         bool   `json:"heard,omitempty"`     // it knows of an existing cluster, so it will not bootstrap
	JoinOnly           bool   `json:"join,omitempty"`      // its options forbid a bootstrap

	// These fields are set by a replica.
	Replica         uint64             `json:"replica,omitempty"`
	BootstrapID     string             `json:"founding,omitempty"`
	AwaitsBootstrap bool               `json:"waits,omitempty"`  // it is waiting to bootstrap from a fixed member list, so the cluster may not exist
	NoKnownPeers    bool               `json:"unmet,omitempty"`  // it was started with the Join option, and knows no other replica yet
	Dir             string             `json:"dir,omitempty"`    // data directory; named in the backup command that is suggested after a loss of quorum
	AcceptsJoins    bool               `json:"admits,omitempty"` // it is configured with an address list and handles join requests
	Voters          []uint64           `json:"voters,omitempty"` // voters of the first Raft group, according to its local log
	HasQuorum       bool               `json:"quorum,omitempty"`
	Ready           bool               `json:"ready,omitempty"` // it accepts join requests and can grant locks
	IsLeader        bool               `json:"leads,omitempty"`
	JoinResponse    *raft.JoinResponse `json:"admission,omitempty"` // the answer to Query.JoinRequest
}

// MarshalText implements encoding.TextMarshaler.
func (d DiskID) MarshalText() ([]byte, error) { return hex.AppendEncode(nil, d[:]), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (d *DiskID) UnmarshalText(text []byte) error {
	if len(text) != hex.EncodedLen(len(d)) {
		return fmt.Errorf("disk ID %q: must be %d hexadecimal digits", text, hex.EncodedLen(len(d)))
	}
	_, err := hex.Decode(d[:], text)
	return err
}

// Discover sends a query to addr. It accepts a response only from a process that has the same cluster name and
// advertises addr. With certificates, the responder needs a certificate for that host or for its replica ID.
func (t *Transport) Discover(ctx context.Context, addr string, q Query) (QueryResponse, error) {
	r := dialRace[QueryResponse]{handshake: func(_ context.Context, raw, conn net.Conn) (QueryResponse, error) {
		defer func() { _ = raw.Close() }()
		return t.discover(conn, addr, q)
	}}
	if q.JoinRequest != nil { // the member is known to be up, and needs time to dial the sender and commit to the log
		r.timeout = t.baseTimeoutTimes(maxHandshakeFactor)
	}
	return r.run(ctx, t, addr)
}

func (t *Transport) discover(conn net.Conn, addr string, q Query) (resp QueryResponse, err error) {
	leaf := peerCertificate(conn) // verified below, once the response has named the replica
	payload, err := sendQuery(conn, q)
	switch {
	case err != nil:
		return resp, err
	case json.Unmarshal(payload, &resp) != nil || resp.DiskID == (DiskID{}) || len(resp.BootstrapID) > maxBootstrapIDLen:
		return QueryResponse{}, errBadProtocol
	case leaf != nil:
		if err := verifyCertIdentity(leaf, t.cfg.Self.Cluster, resp.Replica, []string{addr}); err != nil {
			return QueryResponse{}, err
		}
	}
	switch {
	case resp.Cluster != t.cfg.Self.Cluster:
		return QueryResponse{}, fmt.Errorf("the process there belongs to another cluster, %q", resp.Cluster)
	case !hostport.Same(resp.Address, addr):
		return QueryResponse{}, fmt.Errorf("the process there has the address %q", resp.Address)
	}
	return resp, nil
}

func sendQuery(conn net.Conn, q Query) ([]byte, error) {
	request, err := json.Marshal(q)
	if err != nil {
		return nil, err
	}
	kind, payload, err := exchangeFrames(conn, kindQuery, request)
	switch {
	case err != nil:
		return nil, err
	case kind == kindReject:
		if rejection, err := decodeRejection(payload); err == nil {
			return nil, rejection
		}
	case kind == kindQueryResponse:
		return payload, nil
	}
	return nil, errBadProtocol
}

// errQueryAnswered is the reason for closing a connection after its Query was answered.
var errQueryAnswered = errors.New("peer: discovery query answered")

// handleQuery responds to a Query received on conn.
func (t *Transport) handleQuery(conn net.Conn, request []byte) error {
	var q Query
	if t.cfg.HandleQuery == nil || json.Unmarshal(request, &q) != nil {
		return errBadProtocol
	}
	response, err := json.Marshal(t.cfg.HandleQuery(q))
	if err == nil {
		err = writeFrame(conn, kindQueryResponse, response, new([]byte))
	}
	return cmp.Or(err, errQueryAnswered)
}

// namesReplica reports whether a certificate has a URI that names a replica ID in cluster.
func namesReplica(leaf *x509.Certificate, cluster string) bool {
	return slices.ContainsFunc(leaf.URIs, func(u *url.URL) bool {
		_, err := strconv.ParseUint(strings.TrimPrefix(u.Path, "/"), 10, 64)
		return u.Scheme == uriScheme && u.Host == cluster && err == nil
	})
}

// reportMemberExpected calls Config.OnMemberExpected if h is from a bootstrapped replica, which shows that a running
// cluster expects a member at this address.
func (t *Transport) reportMemberExpected(h *hello) {
	if h.Bootstrapped && t.cfg.OnMemberExpected != nil {
		t.cfg.OnMemberExpected()
	}
}
