package protocol

import (
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/locktype"
)

// Packing is the version of the format of PackedLocks. Any change of the format needs a new version. A server packs locks
// only for a query that names the server's own version, and otherwise sends them as JSON objects.
const Packing = 1

// PackedLocks are locks that travel as one JSON string: their fields in order, in base64. As JSON objects they take several
// times as long to encode and to decode.
type PackedLocks []locktype.LockInfo

// MarshalText packs the locks.
func (locks PackedLocks) MarshalText() ([]byte, error) {
	const usualLockSize = 128
	p := packer{b: make([]byte, 0, usualLockSize*len(locks))}
	packList(&p, (*[]locktype.LockInfo)(&locks), packLock)
	return base64.StdEncoding.AppendEncode(nil, p.b), nil
}

// UnmarshalJSON also accepts an array of objects, from a server that does not pack.
func (locks *PackedLocks) UnmarshalJSON(b []byte) (err error) {
	if b[0] != '"' {
		return UnmarshalResponse(b, (*[]locktype.LockInfo)(locks))
	}
	p := packer{isReading: true}
	if p.b, err = base64.StdEncoding.AppendDecode(nil, b[1:len(b)-1]); err == nil {
		packList(&p, (*[]locktype.LockInfo)(locks), packLock)
	}
	if err != nil || p.hasFailed || len(p.b) > 0 {
		return fmt.Errorf("%w: packed locks", ErrMalformed)
	}
	return nil
}

// A packer writes the values that it is given, or reads them. So one function defines both directions for each type.
type packer struct {
	b         []byte // what was written, or what is left to read
	isReading bool
	hasFailed bool // the input was too short
}

func (p *packer) fail() { p.b, p.hasFailed = nil, true }

func packLock(p *packer, l *locktype.LockInfo) {
	packText(p, &l.Name)
	packNumber(p, &l.Mode)
	packList(p, &l.Holders, packHolder)
	packList(p, &l.Waiters, packWaiter)
	packNumber(p, &l.Limit)
	packNumber(p, &l.Taken)
	packTime(p, &l.DelayedUntil)
}

func packHolder(p *packer, h *locktype.Holder) {
	packNumber(p, &h.Session.Replica)
	packNumber(p, &h.Session.Epoch)
	packNumber(p, &h.Session.Seq)
	packNumber(p, &h.Hold)
	packText(p, &h.Owner)
	packNumber(p, &h.Replica)
	packNumber(p, &h.Mode)
	packNumber(p, &h.Token)
	packText(p, &h.Value)
	packList(p, &h.Slots, packNumber)
	packList(p, &h.Names, packText)
	packTime(p, &h.AcquiredAt)
	packTime(p, &h.LeaseUntil)
	packNumber(p, &h.MaxHold)
	packTime(p, &h.HeldUntil)
	packNumber(p, &h.MinHold)
	packFlag(p, &h.Released)
	packTime(p, &h.KeptUntil)
	packNumber(p, &h.LockDelay)
	packFlag(p, &h.Lingers)
}

func packWaiter(p *packer, w *locktype.Waiter) {
	packNumber(p, &w.Session.Replica)
	packNumber(p, &w.Session.Epoch)
	packNumber(p, &w.Session.Seq)
	packNumber(p, &w.Hold)
	packText(p, &w.Owner)
	packNumber(p, &w.Replica)
	packNumber(p, &w.Mode)
	packNumber(p, &w.Permits)
	packText(p, &w.Value)
	packList(p, &w.Names, packText)
	packTime(p, &w.Since)
}

func packNumber[T ~uint8 | ~int | ~int64 | ~uint64](p *packer, v *T) {
	if !p.isReading {
		p.b = binary.AppendUvarint(p.b, uint64(*v))
	} else if number, size := binary.Uvarint(p.b); size > 0 {
		*v, p.b = T(number), p.b[size:]
	} else {
		p.fail()
	}
}

// packLength returns the length that it has written or read. Each element takes at least a byte.
func packLength(p *packer, length int) int {
	number := uint64(length)
	if packNumber(p, &number); p.isReading && number > uint64(len(p.b)) {
		p.fail()
		return 0
	}
	return int(number)
}

func packFlag(p *packer, v *bool) {
	var number uint8
	if *v {
		number = 1
	}
	if packNumber(p, &number); p.isReading {
		*v = number != 0
	}
}

func packText(p *packer, v *string) {
	if length := packLength(p, len(*v)); p.isReading {
		*v, p.b = string(p.b[:length]), p.b[length:]
	} else {
		p.b = append(p.b, *v...)
	}
}

func packTime(p *packer, v *time.Time) {
	isSet := !v.IsZero()
	if packFlag(p, &isSet); !isSet {
		return
	}
	seconds, nanoseconds := v.Unix(), v.Nanosecond()
	packNumber(p, &seconds)
	if packNumber(p, &nanoseconds); p.isReading {
		*v = time.Unix(seconds, int64(nanoseconds))
	}
}

func packList[T any](p *packer, list *[]T, packElement func(*packer, *T)) {
	length := packLength(p, len(*list))
	if p.isReading { // a wrong length alone must not cause a large allocation
		*list = slices.Grow([]T(nil), min(length, StreamBatch))
	}
	for i := 0; i < length && !p.hasFailed; i++ {
		if p.isReading {
			*list = append(*list, *new(T))
		}
		packElement(p, &(*list)[i])
	}
}
