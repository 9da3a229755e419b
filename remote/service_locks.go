package remote

import (
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/remote/quorumlockv1"
)

// maxLocksBytes bounds the encoded size of the locks in one message. It also bounds the encoded size of one lock's
// holders and waiters (each a Claim message). It is somewhat below 4 MiB, the largest message that gRPC clients accept
// by default. The difference leaves space for the other fields of the message, and for a lock's name and other fields
// if its holders and waiters use up the whole budget.
const maxLocksBytes = 4<<20 - 2*quorumlock.MaxNameLen

// A sizeBudget is the number of bytes left in a message.
type sizeBudget int

// take subtracts the size of m as an element of a repeated field, and reports whether m fits. After the first element
// that does not fit, no other element fits.
func (b *sizeBudget) take(m proto.Message) bool {
	*b -= sizeBudget(1 + protowire.SizeBytes(proto.Size(m))) // including the tag and length prefix
	return *b >= 0
}

// locksToProto converts as many leading locks as fit in one message, and returns the rest. It converts at least one,
// since an empty page marks the end of a list.
func locksToProto(infos []quorumlock.LockInfo) (locks []*quorumlockv1.Lock, rest []quorumlock.LockInfo) {
	remaining := sizeBudget(maxLocksBytes)
	for i := range infos {
		l := lockToProto(&infos[i])
		if !remaining.take(l) && i > 0 {
			break
		}
		locks = append(locks, l)
	}
	return locks, infos[len(locks):]
}

// lockToProto converts a lock, with as many holders and waiters as fit in one message. It adds holders and waiters
// alternately, so that truncation empties neither list, which would mislead a caller that ignores OmittedHolders and
// OmittedWaiters.
func lockToProto(info *quorumlock.LockInfo) *quorumlockv1.Lock {
	l := &quorumlockv1.Lock{Name: info.Name, Mode: quorumlockv1.Mode(info.Mode), Limit: uint32(info.Limit)}
	remaining, now := sizeBudget(maxLocksBytes), time.Now()
	for i := 0; remaining > 0 && i < max(len(info.Holders), len(info.Waiters)); i++ {
		if i < len(info.Holders) {
			if c := holderToProto(&info.Holders[i], now); remaining.take(c) {
				l.Holders = append(l.Holders, c)
			}
		}
		if i < len(info.Waiters) {
			if c := waiterToProto(&info.Waiters[i]); remaining.take(c) {
				l.Waiters = append(l.Waiters, c)
			}
		}
	}
	l.OmittedHolders, l.OmittedWaiters = uint32(len(info.Holders)-len(l.Holders)), uint32(len(info.Waiters)-len(l.Waiters))
	return l
}

// holderToProto converts a holder. Its display label is Owner in the Go API, and Client in the RPC API. Slots are the
// indexes of the semaphore permits that it holds.
func holderToProto(h *quorumlock.Holder, now time.Time) *quorumlockv1.Claim {
	held := max(0, now.Sub(h.AcquiredAt)) // AcquiredAt comes from another machine's clock
	return &quorumlockv1.Claim{Client: h.Owner, Session: h.Session.String(), Token: uint64(h.Token), Mode: quorumlockv1.Mode(h.Mode),
		Slots: toUint32s(h.Slots), Value: h.Value, Since: timestamppb.New(h.AcquiredAt), HeldForMs: float64(held.Milliseconds())}
}

func waiterToProto(w *quorumlock.Waiter) *quorumlockv1.Claim {
	return &quorumlockv1.Claim{Client: w.Owner, Session: w.Session.String(), Mode: quorumlockv1.Mode(w.Mode), Value: w.Value, Since: timestamppb.New(w.Since)}
}

// eventToMessages converts a watch event. A snapshot may need several messages.
func eventToMessages(e *quorumlock.Event) (messages []*quorumlockv1.WatchResponse) {
	for rest := e.Locks; len(messages) == 0 || len(rest) > 0; {
		m := eventToProto(e)
		m.Locks, rest = locksToProto(rest)
		messages = append(messages, m)
	}
	return messages
}

// eventToProto converts an event without its locks.
func eventToProto(e *quorumlock.Event) *quorumlockv1.WatchResponse {
	r := &quorumlockv1.WatchResponse{Kind: quorumlockv1.WatchResponse_Kind(e.Kind), Name: e.Name, Limit: uint32(e.Limit)}
	if !e.Session.IsZero() {
		r.Claim = &quorumlockv1.Claim{Client: e.Owner, Session: e.Session.String(), Token: uint64(e.Token),
			Mode: quorumlockv1.Mode(e.Mode), Slots: toUint32s(e.Slots), Value: e.Value}
	}
	if e.Cause != nil {
		r.Cause = e.Cause.Error()
	}
	return r
}
