package remote

import (
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/remote/quorumlockv1"
)

// maxLocks bounds the locks in one message, in bytes of protobuf. gRPC clients refuse more than 4 MiB by default. The margin is
// for the other fields of the message, and those of a lock whose claims fill it.
const maxLocks = 4<<20 - 2*quorumlock.MaxNameLen

// A budget is how many bytes are left in a message.
type budget int

// take charges for an element of a repeated field, and reports whether it fits. Once one does not, none does.
func (b *budget) take(m proto.Message) bool {
	*b -= budget(1 + protowire.SizeBytes(proto.Size(m))) // with its tag and length
	return *b >= 0
}

// locksOf converts the first locks that fit one message, and at least one: an empty page would end a list.
func locksOf(infos []quorumlock.LockInfo) (locks []*quorumlockv1.Lock, rest []quorumlock.LockInfo) {
	room := budget(maxLocks)
	for i := range infos {
		l := lockOf(&infos[i])
		if !room.take(l) && i > 0 {
			break
		}
		locks = append(locks, l)
	}
	return locks, infos[len(locks):]
}

// lockOf converts a lock, with as many claims as fit one message. Holders and waiters take turns, so that a caller who does not know
// of the omitted ones never sees a lock without holders, or without waiters, that has some.
func lockOf(info *quorumlock.LockInfo) *quorumlockv1.Lock {
	l := &quorumlockv1.Lock{Name: info.Name, Mode: quorumlockv1.Mode(info.Mode), Limit: uint32(info.Limit)}
	room, now := budget(maxLocks), time.Now()
	for i := 0; room > 0 && i < max(len(info.Holders), len(info.Waiters)); i++ {
		if i < len(info.Holders) {
			if c := holderOf(&info.Holders[i], now); room.take(c) {
				l.Holders = append(l.Holders, c)
			}
		}
		if i < len(info.Waiters) {
			if c := waiterOf(&info.Waiters[i]); room.take(c) {
				l.Waiters = append(l.Waiters, c)
			}
		}
	}
	l.OmittedHolders, l.OmittedWaiters = uint32(len(info.Holders)-len(l.Holders)), uint32(len(info.Waiters)-len(l.Waiters))
	return l
}

func holderOf(h *quorumlock.Holder, now time.Time) *quorumlockv1.Claim {
	held := max(0, now.Sub(h.AcquiredAt)) // AcquiredAt is by another machine's clock
	return &quorumlockv1.Claim{Client: h.Owner, Session: h.Session.String(), Token: uint64(h.Token), Mode: quorumlockv1.Mode(h.Mode),
		Slots: unsigned(h.Slots), Value: h.Value, Since: timestamppb.New(h.AcquiredAt), HeldForMs: float64(held.Milliseconds())}
}

func waiterOf(w *quorumlock.Waiter) *quorumlockv1.Claim {
	return &quorumlockv1.Claim{Client: w.Owner, Session: w.Session.String(), Mode: quorumlockv1.Mode(w.Mode), Value: w.Value, Since: timestamppb.New(w.Since)}
}

// messagesOf converts an event. A snapshot may need several messages.
func messagesOf(e *quorumlock.Event) (messages []*quorumlockv1.WatchResponse) {
	for rest := e.Locks; len(messages) == 0 || len(rest) > 0; {
		m := eventOf(e)
		m.Locks, rest = locksOf(rest)
		messages = append(messages, m)
	}
	return messages
}

// eventOf converts an event without its locks.
func eventOf(e *quorumlock.Event) *quorumlockv1.WatchResponse {
	r := &quorumlockv1.WatchResponse{Kind: quorumlockv1.WatchResponse_Kind(e.Kind), Name: e.Name, Limit: uint32(e.Limit)}
	if !e.Session.IsZero() {
		r.Claim = &quorumlockv1.Claim{Client: e.Owner, Session: e.Session.String(), Token: uint64(e.Token),
			Mode: quorumlockv1.Mode(e.Mode), Slots: unsigned(e.Slots), Value: e.Value}
	}
	if e.Cause != nil {
		r.Cause = e.Cause.Error()
	}
	return r
}
