package peer

import (
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/printable"
)

// protocolVersion is the version of the handshake and of the frames that follow it.
const protocolVersion = 1

const (
	maxClusterNameLen   = 1024 // bytes in a cluster name
	maxAddressLen       = 1024 // bytes in an address
	maxRejectionTextLen = 4096 // bytes in Rejection.Text
	maxPeers            = 256  // peers in a Store (the on-disk record of peers), and in a hello

	maxBootstrapIDLen = 64 // bytes in a bootstrap ID

	// MaxZoneLen bounds the name of a zone, in bytes.
	MaxZoneLen = 64

	// maxGossipBytes bounds the address gossip in a hello, and maxRemovedIDs the number of removed replicas that it
	// lists, so that it fits in maxHandshakeFrame.
	maxGossipBytes = 20 << 10
	maxRemovedIDs  = 128
	// maxMemberIDs bounds the number of initial member IDs that are sent.
	maxMemberIDs = 128
)

// A DiskID identifies a replica's data directory. It is generated at random when the directory is first used, and is
// lost when the directory is wiped.
type DiskID [16]byte

func (d DiskID) String() string { return hex.EncodeToString(d[:]) }

// An Identity is a replica's description of itself in the handshake.
type Identity struct {
	Cluster     string      // cluster name; replicas with different names reject each other
	Replica     uint64      // never 0
	DiskID      DiskID      // ID of the data directory
	MembersHash uint64      // hash of the initial members' IDs; 0 for a replica that joined later
	Epoch       uint64      // number of times that the directory has been opened
	Incarnation uint64      // random for each boot (process start), since a restored copy of the directory repeats epochs
	History     BootHistory // boots of the directory, ending with this one; empty if unknown
	Address     string      // advertised address
	Level       byte        // highest supported feature level (version of the log format)
	Groups      int         // number of Raft groups at bootstrap; 0 means 1
	Zone        string      // failure domain, for operators and for replica placement
	NoVote      bool        // the replica does not want to be a voter

	// Members lists the IDs behind MembersHash, so that a mismatch can be explained.
	Members []uint64
	// Bootstrapped is set once the replica participates in a cluster: it has found a quorum of Members with the same
	// configuration.
	Bootstrapped bool
	// ElectionTimeout is the replica's election timeout.
	ElectionTimeout time.Duration
	// BootstrapID is a digest of the initial members' disk IDs, if the cluster was bootstrapped from an address list.
	BootstrapID string
}

// hello is the handshake message of both sides. It holds the sender's identity, the intended receiver, and what the
// sender knows about other replicas. peerDisks spreads disk IDs that only one replica has seen, so that a wiped
// replica is rejected even by peers that never connected to it.
type hello struct {
	Identity
	to            uint64     // replica ID of the intended receiver
	peerDisks     []peerDisk // disk IDs that were observed in handshakes
	addressGossip []gossip
	removed       []uint64          // replicas that were removed from the cluster
	bindings      map[uint64]DiskID // disk ID that the Raft log binds to each replica ID

	dialedAddr string // the address that the sender dialed, or ""
	prefersTLS bool   // the sender has Auth.AllowPlaintext

	// isOlder is set by decodeHello if the sender lacks keepalives or the compact encoding of Raft messages, as releases up
	// to 0652077 do. The hellos of the releases between that one and d59d7776 look like those of d59d7776.
	isOlder bool

	// The receiver sets these fields in Transport.classifySender.
	clusterRelation clusterRelation // which cluster the sender is in: the receiver's, another, or undetermined
	trustedAsMember bool            // a rejection by the sender may shut this replica down

	// queriedAddress is where Transport.checkNoDuplicateProcess has looked for another process. It is nil before that check.
	queriedAddress *string
}

// A peerDisk holds the disk ID and the latest boot that the sender knows for a replica.
type peerDisk struct {
	replica uint64
	diskID  DiskID
	boot    Boot // zero if unknown
}

// gossip holds the address and liveness information that the sender has about another replica.
type gossip struct {
	replica      uint64
	sinceContact time.Duration // time since the last direct or gossiped contact; negative for never
	advertisement
}

// An advertisement holds a replica's address, zone and voting preference, as announced by the replica itself or
// supplied when it was added.
//
// addressVersion is 0 for the address that the replica announces at the start of an epoch. Another member may supply an
// address for the replica: when it adds the replica, or later to override an unreachable address. addressVersion then
// becomes the current time in Unix milliseconds. Every later change in that epoch raises it by at least 1.
type advertisement struct {
	epoch          uint64 // epoch of the replica's last announcement; 0 if it has made none
	addressVersion int64  // orders addresses within an epoch
	address        string
	zone           string
	noVote         bool
}

// newerThan reports whether a supersedes other.
func (a advertisement) newerThan(other advertisement) bool {
	return a.epoch > other.epoch || a.epoch == other.epoch && a.addressVersion > other.addressVersion
}

// A Code is the reason for a Rejection.
type Code uint8

const (
	// CodeProtocolMismatch means that the peer uses a different protocol version.
	CodeProtocolMismatch Code = iota + 1
	// CodeWrongCluster means that the peer belongs to another cluster.
	CodeWrongCluster
	// CodeWrongReplica means that one side does not have the replica ID that the other expected.
	CodeWrongReplica
	// CodeBootstrapMismatch means that the peer was bootstrapped with different members, or in a separate bootstrap.
	CodeBootstrapMismatch
	// CodeWrongOrStaleDisk means that the peer's disk is not the one recorded for its replica ID, or is an older copy of it.
	CodeWrongOrStaleDisk
	// CodeBadCertificate means that the peer's TLS certificate does not match the replica ID in its hello.
	CodeBadCertificate
	// CodeGroupCountMismatch means that the peer was bootstrapped with a different number of groups.
	CodeGroupCountMismatch
	// CodeRemoved means that the peer was removed from the cluster.
	CodeRemoved
	// CodeUnverifiableDisk means that the peer's disk may be either the recorded one or an older copy. Its boot history
	// no longer reaches back to the last boot that the rejecting replica saw, or two copies are running.
	CodeUnverifiableDisk
	// CodeEmptyDirectory means that the rejecting process has an empty data directory and no replica ID yet.
	CodeEmptyDirectory
)

// mayBeFatal reports whether the rejected replica may stop because of c.
func (c Code) mayBeFatal() bool {
	return c.needsNewID() || c == CodeBootstrapMismatch || c == CodeGroupCountMismatch || c == CodeWrongReplica
}

// needsNewID reports whether the rejected replica must be replaced by one with a new ID.
func (c Code) needsNewID() bool { return c == CodeWrongOrStaleDisk || c == CodeRemoved }

// A Rejection is the error with which a replica declines a handshake.
type Rejection struct {
	Code Code
	By   uint64 // the rejecting replica
	Text string // the reason and the remedy

	// Members and Bootstrapped are copied from the rejecting replica's Identity.
	Members      []uint64
	Bootstrapped bool
	// NextID is an unused ID for a replacement of the rejected replica, or 0 if none was sent.
	NextID uint64
	// Unverified is set by the receiver of a fatal rejection if it cannot confirm that the sender belongs to its
	// cluster. The receiver then also changes Code to CodeWrongCluster, which is not fatal.
	Unverified bool

	clusterRelation clusterRelation // whether the rejecting replica sees the rejected one as part of its cluster
}

func (r *Rejection) Error() string {
	if r.By == 0 { // sent by a process without a replica ID
		return printable.Escape(r.Text)
	}
	return fmt.Sprintf("replica %d refuses: %s", r.By, printable.Escape(r.Text))
}

var errMalformedHello = errors.New("peer: malformed handshake")

func (h *hello) encode() []byte {
	b := binary.BigEndian.AppendUint16(nil, protocolVersion)
	b = appendString(b, h.Cluster)
	b = binary.BigEndian.AppendUint64(b, h.Replica)
	b = append(b, h.DiskID[:]...)
	b = binary.BigEndian.AppendUint64(b, h.MembersHash)
	b = binary.BigEndian.AppendUint64(b, h.Epoch)
	b = binary.BigEndian.AppendUint64(b, h.Incarnation)
	b = appendString(b, h.Address)
	b = binary.BigEndian.AppendUint64(b, h.to)
	b = binary.BigEndian.AppendUint16(b, uint16(len(h.peerDisks)))
	for _, entry := range h.peerDisks {
		b = binary.BigEndian.AppendUint64(b, entry.replica)
		b = append(b, entry.diskID[:]...)
	}
	b = binary.BigEndian.AppendUint16(b, uint16(h.groups()))
	b = append(b, h.Level)
	b = appendString(b, h.Zone)
	b = appendBool(b, h.NoVote)
	b = binary.BigEndian.AppendUint16(b, uint16(len(h.addressGossip)))
	for _, g := range h.addressGossip {
		b = g.append(b)
	}
	b = appendIDs(b, h.removed)
	b = binary.BigEndian.AppendUint64(b, uint64(h.ElectionTimeout))
	b = appendInitialMembers(b, h.Bootstrapped, h.Members)
	b = h.appendBindings(b)
	return h.appendParts(b)
}

func appendIDs(b []byte, ids []uint64) []byte {
	b = binary.BigEndian.AppendUint16(b, uint16(len(ids)))
	for _, id := range ids {
		b = binary.BigEndian.AppendUint64(b, id)
	}
	return b
}

// A hello ends with optional parts, each prefixed with its type and length, so that a release can skip the parts that
// it does not know.
const (
	partBootHistory           = 1
	partPeerBoots             = 2 // the latest boot of each element of peerDisks, in the same order
	partBootstrapID           = 3
	partDialedAddr            = 4
	partSupportsControlFrames = 5 // a flag, without content, that every hello has
	partReadsCompactEncoding  = 6 // likewise
	partPrefersTLS            = 7 // a flag, without content
)

func (h *hello) appendParts(b []byte) []byte {
	part := func(kind byte, content []byte) {
		b = append(b, kind)
		b = binary.BigEndian.AppendUint16(b, uint16(len(content)))
		b = append(b, content...)
	}
	if len(h.History.Boots) > 0 {
		part(partBootHistory, h.History.append(nil))
	}
	var boots []byte
	for _, entry := range h.peerDisks {
		boots = binary.BigEndian.AppendUint64(boots, entry.boot.Epoch)
		boots = binary.BigEndian.AppendUint64(boots, entry.boot.Incarnation)
	}
	if len(boots) > 0 {
		part(partPeerBoots, boots)
	}
	if h.BootstrapID != "" {
		part(partBootstrapID, appendString(nil, h.BootstrapID))
	}
	if h.dialedAddr != "" {
		part(partDialedAddr, appendString(nil, h.dialedAddr))
	}
	part(partSupportsControlFrames, nil)
	part(partReadsCompactEncoding, nil)
	if h.prefersTLS {
		part(partPrefersTLS, nil)
	}
	return b
}

// appendInitialMembers appends the Bootstrapped flag and the IDs of the initial members.
func appendInitialMembers(b []byte, bootstrapped bool, members []uint64) []byte {
	return appendIDs(appendBool(b, bootstrapped), members[:min(len(members), maxMemberIDs)])
}

func (h *hello) decodeParts(r *reader) {
	var supportsControlFrames, readsCompactEncoding bool
	for !r.failed && len(r.b) >= 3 {
		kind, size := r.bytes(1)[0], int(r.uint16())
		if size > len(r.b) {
			break // not a part, so a newer release must have added these bytes
		}
		part := reader{b: r.bytes(size)}
		switch kind {
		case partBootHistory:
			h.History = part.bootHistoryEndingWith(h.boot())
		case partBootstrapID:
			h.BootstrapID = part.string(maxBootstrapIDLen)
		case partDialedAddr:
			h.dialedAddr = part.string(maxAddressLen)
		case partSupportsControlFrames:
			supportsControlFrames = true
		case partReadsCompactEncoding:
			readsCompactEncoding = true
		case partPrefersTLS:
			h.prefersTLS = true
		case partPeerBoots:
			for i := range h.peerDisks {
				h.peerDisks[i].boot = Boot{part.uint64(), part.uint64()}
			}
		}
		r.failed = r.failed || part.failed
	}
	h.isOlder = !supportsControlFrames || !readsCompactEncoding
}

func (g gossip) append(b []byte) []byte {
	b = binary.BigEndian.AppendUint64(b, g.replica)
	b = binary.BigEndian.AppendUint64(b, uint64(g.sinceContact))
	b = binary.BigEndian.AppendUint64(b, g.epoch)
	b = binary.BigEndian.AppendUint64(b, uint64(g.addressVersion))
	b = appendString(b, g.address)
	b = appendString(b, g.zone)
	return appendBool(b, g.noVote)
}

// groups returns the number of Raft groups, which defaults to 1.
func (i *Identity) groups() int { return max(i.Groups, 1) }

// decodeHello decodes a hello. It ignores trailing bytes, which newer releases may add. It returns the protocol version
// even on error, since a different version may have a different layout.
func decodeHello(b []byte) (h hello, version uint16, err error) {
	r := reader{b: b}
	version = r.uint16()
	if r.failed || version != protocolVersion {
		return hello{}, version, errMalformedHello
	}
	h.Cluster = r.string(maxClusterNameLen)
	h.Replica = r.uint64()
	h.DiskID = r.diskID()
	h.MembersHash = r.uint64()
	h.Epoch = r.uint64()
	h.Incarnation = r.uint64()
	h.Address = r.string(maxAddressLen)
	h.to = r.uint64()
	n := int(r.uint16())
	if n > maxPeers {
		return hello{}, version, errMalformedHello
	}
	for range n {
		h.peerDisks = append(h.peerDisks, peerDisk{replica: r.uint64(), diskID: r.diskID()})
	}
	h.Groups = int(r.uint16())
	h.Level = r.bytes(1)[0]
	h.decodeGossip(&r)
	if len(r.b) > 0 { // the hello of release a7f6501 ends here, and its sender must learn why it is refused
		h.ElectionTimeout = time.Duration(r.uint64())
		h.Bootstrapped, h.Members = r.initialMembers()
		h.decodeBindings(&r)
	}
	h.decodeParts(&r)
	if r.failed || h.Replica == 0 || h.DiskID == (DiskID{}) {
		return hello{}, version, errMalformedHello
	}
	return h, version, nil
}

// decodeGossip decodes the zone, voting preference, gossip and removed IDs.
func (h *hello) decodeGossip(r *reader) {
	h.Zone, h.NoVote = r.string(MaxZoneLen), r.bool()
	for n := int(r.uint16()); n > 0 && !r.failed; n-- {
		h.addressGossip = append(h.addressGossip, gossip{
			replica: r.uint64(), sinceContact: time.Duration(r.uint64()),
			advertisement: advertisement{epoch: r.uint64(), addressVersion: int64(r.uint64()), address: r.string(maxAddressLen), zone: r.string(MaxZoneLen), noVote: r.bool()},
		})
	}
	h.removed = r.ids()
}

func (r *Rejection) encode() []byte {
	b := []byte{byte(r.Code)}
	b = binary.BigEndian.AppendUint64(b, r.By)
	b = appendString(b, r.Text[:min(len(r.Text), maxRejectionTextLen)])
	b = appendInitialMembers(b, r.Bootstrapped, r.Members)
	if r.Code.needsNewID() {
		b = binary.BigEndian.AppendUint64(b, r.NextID)
	}
	return append(b, byte(r.clusterRelation))
}

func decodeRejection(b []byte) (*Rejection, error) {
	r := reader{b: b}
	rejection := &Rejection{Code: Code(r.bytes(1)[0]), By: r.uint64(), Text: r.string(maxRejectionTextLen)}
	if len(r.b) > 0 {
		rejection.Bootstrapped, rejection.Members = r.initialMembers()
	}
	if len(r.b) >= 8 && rejection.Code.needsNewID() {
		rejection.NextID = r.uint64()
	}
	if len(r.b) > 0 {
		rejection.clusterRelation = clusterRelation(r.bytes(1)[0])
	}
	if r.failed {
		return nil, errMalformedHello
	}
	return rejection, nil
}

func appendString(b []byte, s string) []byte {
	b = binary.BigEndian.AppendUint16(b, uint16(len(s)))
	return append(b, s...)
}

func appendBool(b []byte, yes bool) []byte {
	if yes {
		return append(b, 1)
	}
	return append(b, 0)
}

// A reader consumes fields from b. Once a field is truncated or invalid, it sets failed and returns zero values.
type reader struct {
	b      []byte
	failed bool
}

func (r *reader) bytes(n int) []byte {
	if r.failed || len(r.b) < n {
		r.failed = true
		return make([]byte, n)
	}
	b := r.b[:n]
	r.b = r.b[n:]
	return b
}

func (r *reader) uint16() uint16 { return binary.BigEndian.Uint16(r.bytes(2)) }
func (r *reader) uint64() uint64 { return binary.BigEndian.Uint64(r.bytes(8)) }
func (r *reader) diskID() DiskID { return DiskID(r.bytes(len(DiskID{}))) }

// initialMembers decodes what appendInitialMembers wrote.
func (r *reader) initialMembers() (bootstrapped bool, members []uint64) {
	bootstrapped, members = r.bool(), r.ids()
	return bootstrapped, members[:min(len(members), maxMemberIDs)]
}

func (r *reader) ids() (ids []uint64) {
	for n := int(r.uint16()); n > 0 && !r.failed; n-- {
		ids = append(ids, r.uint64())
	}
	return ids
}

func (r *reader) bool() bool { return r.bytes(1)[0] == 1 }

func (r *reader) string(limit int) string {
	n := int(r.uint16())
	if n > limit {
		r.failed = true
		return ""
	}
	return string(r.bytes(n))
}
