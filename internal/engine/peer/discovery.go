package peer

import (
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

	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
)

// An empty directory has no replica id, so it cannot greet. It sends a Query instead, and answers those of others.

// A Query asks what runs at an address.
type Query struct {
	// Applicant is set to ask a member for admission.
	Applicant *Applicant `json:"applicant,omitempty"`
}

// An Applicant is an empty directory that wants to join.
type Applicant struct {
	Address string  `json:"address"`
	Storage Storage `json:"storage"`
}

// A Standing answers a Query.
type Standing struct {
	Cluster string  `json:"cluster"`
	Address string  `json:"address"`
	Storage Storage `json:"storage"`
	Groups  int     `json:"groups"`
	Level   byte    `json:"level"`

	Peers []string `json:"peers,omitempty"` // a replica of 0652077 does not say

	// Of an empty directory.
	Backup    string `json:"backup,omitempty"`    // the sum of the one that it would restore
	Confirmed string `json:"confirmed,omitempty"` // the founding that it has agreed to
	Seen      string `json:"seen,omitempty"`      // the founding that its last round would make
	Heard     bool   `json:"heard,omitempty"`     // of a cluster, so it only joins
	Join      bool   `json:"join,omitempty"`      // its options forbid a bootstrap

	// Of a replica.
	Replica   uint64     `json:"replica,omitempty"`
	Founding  string     `json:"founding,omitempty"`
	Waits     bool       `json:"waits,omitempty"`  // to bootstrap from Members, so there may be no cluster
	Unmet     bool       `json:"unmet,omitempty"`  // it was started with Join, and knows no other replica yet
	Dir       string     `json:"dir,omitempty"`    // for the command that recovers
	Admits    bool       `json:"admits,omitempty"` // it has a list of addresses
	Voters    []uint64   `json:"voters,omitempty"` // of the first group, as far as it has the log
	Quorum    bool       `json:"quorum,omitempty"`
	Ready     bool       `json:"ready,omitempty"` // it has a list of addresses, and may grant locks
	Leads     bool       `json:"leads,omitempty"`
	Admission *Admission `json:"admission,omitempty"`
}

// An Admission answers an Applicant.
type Admission struct {
	Replica  uint64   `json:"replica,omitempty"`  // its id; 0 if it must ask again
	Replaces []uint64 `json:"replaces,omitempty"` // the silent members at its address
	Spent    bool     `json:"spent,omitempty"`    // its storage has taken part before, and it needs another
	Why      string   `json:"why,omitempty"`      // it must ask again
}

// MarshalText implements encoding.TextMarshaler.
func (s Storage) MarshalText() ([]byte, error) { return hex.AppendEncode(nil, s[:]), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (s *Storage) UnmarshalText(text []byte) error {
	if len(text) != hex.EncodedLen(len(s)) {
		return fmt.Errorf("storage %q: must be %d hexadecimal digits", text, hex.EncodedLen(len(s)))
	}
	_, err := hex.Decode(s[:], text)
	return err
}

// Discover sends a query to addr. Only a process that has this cluster name and advertises addr may answer. With TLS it
// needs a certificate for that host, or for the replica that answers.
func (t *Transport) Discover(ctx context.Context, addr string, q Query) (Standing, error) {
	r := race[Standing]{handshake: func(ctx context.Context, raw net.Conn) (Standing, error) {
		defer func() { _ = raw.Close() }()
		return t.discover(ctx, raw, addr, q)
	}}
	if q.Applicant != nil { // the member has just answered, and now calls back and asks the log
		r.timeout = t.base(maxHandshake)
	}
	return r.run(ctx, t, addr)
}

func (t *Transport) discover(ctx context.Context, raw net.Conn, addr string, q Query) (s Standing, err error) {
	var leaf *x509.Certificate // which is judged once it is known who answers
	conn, err := t.handshake(ctx, raw, func(c *x509.Certificate) error { leaf = c; return nil })
	if err != nil {
		return s, err
	}
	payload, err := query(conn, q)
	switch {
	case err != nil:
		return s, err
	case json.Unmarshal(payload, &s) != nil || s.Storage == (Storage{}) || len(s.Founding) > maxFounding:
		return Standing{}, errForeign
	case leaf != nil:
		if err := speaksFor(leaf, t.cfg.Self.Cluster, s.Replica, []string{addr}); err != nil {
			return Standing{}, err
		}
	}
	switch {
	case s.Cluster != t.cfg.Self.Cluster:
		return Standing{}, fmt.Errorf("it is of cluster %q", s.Cluster)
	case !hostport.Same(s.Address, addr):
		return Standing{}, fmt.Errorf("the process there has the address %q", s.Address)
	}
	return s, nil
}

func query(conn net.Conn, q Query) ([]byte, error) {
	question, err := json.Marshal(q)
	if err != nil {
		return nil, err
	}
	var buf []byte
	sent := writeFrame(conn, kindQuery, question, &buf)
	kind, payload, err := readFrame(conn, maxGreeting, &buf)
	switch {
	case err != nil:
		return nil, declined(err)
	case sent != nil:
		return nil, sent
	case kind == kindRefuse:
		if refusal, err := decodeRefusal(payload); err == nil {
			return nil, refusal
		}
	case kind == kindStanding:
		return payload, nil
	}
	return nil, errForeign
}

// errQueried is why a connection ends over which a query was answered.
var errQueried = errors.New("peer: it asked what runs here")

// stand answers a query that came over conn.
func (t *Transport) stand(conn net.Conn, question []byte) error {
	var q Query
	if t.cfg.Standing == nil || json.Unmarshal(question, &q) != nil {
		return errForeign
	}
	answer, err := json.Marshal(t.cfg.Standing(q))
	if err == nil {
		err = writeFrame(conn, kindStanding, answer, new([]byte))
	}
	if err != nil {
		return err
	}
	return errQueried
}

// namesReplica reports whether a certificate names a replica of the cluster by its id.
func namesReplica(leaf *x509.Certificate, cluster string) bool {
	return slices.ContainsFunc(leaf.URIs, func(u *url.URL) bool {
		_, err := strconv.ParseUint(strings.TrimPrefix(u.Path, "/"), 10, 64)
		return u.Scheme == uriScheme && u.Host == cluster && err == nil
	})
}

// refuseAsEmpty is the answer of an empty directory to a greeting.
func (t *Transport) refuseAsEmpty(h *hello) error {
	if h.Bootstrapped && t.cfg.Sought != nil {
		t.cfg.Sought()
	}
	return &Refusal{Code: CodeEmpty, Text: "its directory is empty"}
}
