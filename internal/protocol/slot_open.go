package protocol

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/sessions"
)

// A SlotOpen enrolls a new client in a slot without a handshake. It is valid only on a multiplexed connection, whose own
// handshake has checked the cluster. The client's first batch follows at once, under ProvisionalID. An owner that cannot
// accept it closes the link, and the client returns with a Hello. See docs/design/fast-tier.md, "Opening a slot".
type SlotOpen struct {
	Secret [sha256.Size]byte
	TTL    time.Duration
	Level  byte
	SentAt int64 // in Unix milliseconds
}

// ProvisionalID stands for a client in the entries that it sends before it knows its ID. No process has it.
var ProvisionalID = sessions.ID{Replica: sessions.FirstClient, Epoch: math.MaxUint16}

// OpenDelay is how long a FrameOpen or FrameOpened waits to share a write with the frame that follows it.
const OpenDelay = 2 * time.Millisecond

// Hello returns the hello that o stands for.
func (o *SlotOpen) Hello() Hello {
	return Hello{Secret: o.Secret[:], TTL: o.TTL, Level: o.Level, Attempt: 1, Revision: 1, WantsDormancy: true}
}

// A SlotOpened accepts a SlotOpen. No snapshot follows, since the client has no state yet.
type SlotOpened struct {
	Client sessions.ID
	Owner  uint64
	Level  byte   // feature level of the table
	Table  string // as in Welcome.Cluster
}

// Both frames are binary, since thousands may arrive at once. They consist of uvarints and of strings with a uvarint
// length. A reader ignores what follows the fields that it knows.

func openFrame(h *SlotHello) []byte {
	o, instance := h.Open, uint64(0)
	if h.Instance {
		instance = 1
	}
	return encodeFields(FrameOpen, []uint64{uint64(h.Slot), instance, uint64(o.TTL), uint64(o.Level), uint64(o.SentAt)},
		string(o.Secret[:]), h.Name, h.Host)
}

func readOpen(frame []byte) (SlotHello, error) {
	r := fieldReader{rest: frame[1:]}
	h := SlotHello{Slot: int(min(r.uint(), shard.Slots)), Instance: r.uint() != 0}
	h.Open = &SlotOpen{TTL: time.Duration(r.uint()), Level: byte(r.uint()), SentAt: int64(r.uint())}
	secret := r.bytes()
	if len(secret) != sha256.Size {
		return h, fmt.Errorf("%w: secret of %d bytes, must be %d", ErrMalformed, len(secret), sha256.Size)
	}
	h.Open.Secret, h.Name, h.Host = [sha256.Size]byte(secret), string(r.bytes()), string(r.bytes())
	return h, r.err
}

// Frame encodes o as a FrameOpened.
func (o *SlotOpened) Frame() []byte {
	return encodeFields(FrameOpened, []uint64{o.Client.Replica, o.Client.Epoch, o.Owner, uint64(o.Level)}, o.Table)
}

// ReadSlotOpened decodes a FrameOpened.
func ReadSlotOpened(frame []byte) (SlotOpened, error) {
	if len(frame) == 0 || frame[0] != FrameOpened {
		return SlotOpened{}, errNotOpened
	}
	r := fieldReader{rest: frame[1:]}
	o := SlotOpened{Client: sessions.ID{Replica: r.uint(), Epoch: r.uint()}, Owner: r.uint(), Level: byte(r.uint()), Table: string(r.bytes())}
	return o, r.err
}

var errNotOpened = errors.New("quorumlock: the slot did not accept the client without a handshake")

func encodeFields(kind byte, numbers []uint64, texts ...string) []byte {
	b := append(make([]byte, 0, 96), kind)
	for _, n := range numbers {
		b = binary.AppendUvarint(b, n)
	}
	for _, text := range texts {
		b = append(binary.AppendUvarint(b, uint64(len(text))), text...)
	}
	return b
}

type fieldReader struct {
	rest []byte
	err  error
}

func (r *fieldReader) uint() uint64 {
	v, n := binary.Uvarint(r.rest)
	if n <= 0 {
		r.err = ErrMalformed
		return 0
	}
	r.rest = r.rest[n:]
	return v
}

func (r *fieldReader) bytes() (b []byte) {
	n := r.uint()
	if n > uint64(len(r.rest)) {
		r.err = ErrMalformed
		return nil
	}
	b, r.rest = r.rest[:n], r.rest[n:]
	return b
}
