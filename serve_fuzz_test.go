package quorumlock

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
)

// However a link begins, with a hello or as a link to a slot, the replica goes on and others keep their locks.
func FuzzHellos(f *testing.F) {
	secret := make([]byte, 32)
	greeting := func(change func(*hello)) []byte {
		h := hello{Secret: secret, TTL: time.Minute, Level: wire.Version, Link: 1}
		change(&h)
		return jsonFrame(frameHello, h)
	}
	plain := greeting(func(*hello) {})
	ask := jsonFrame(frameQuestion, question{Number: 1, What: askLocks, Prefix: FastPrefix, After: "fast/"})
	toSlot := jsonFrame(frameSlot, slotHello{Slot: slotOf("fast/a")})
	for _, frames := range [][3][]byte{
		{},
		{plain, ask, plain},
		{greeting(func(h *hello) { h.Mark = 5 }), {frameConfirm}, ask},
		{greeting(func(h *hello) { h.Mark, h.Client, h.First, h.Former = 1<<63, 1<<63, 1<<63, 1<<63 }), {frameConfirm}},
		{greeting(func(h *hello) { h.Known, h.Home = make([]lockfsm.Sum, 3), &clusterRef{"other", "id"} })},
		{greeting(func(h *hello) { h.Secret, h.TTL, h.Level = nil, -1, 0 })},
		{toSlot, plain, ask},
		{toSlot, plain, groupFrame(frameEntry, 0, wire.AppendEntry(nil, &wire.Entry{Replica: 1, Epoch: 1, Batch: 1}))},
		{toSlot, []byte("hnull"), {frameEntry}},
		{jsonFrame(frameSlot, slotHello{Slot: 1, Home: &clusterRef{Name: "other"}, Secret: secret}), plain},
		{jsonFrame(frameSlot, slotHello{Slot: fastSlots})},
	} {
		f.Add(frames[0], frames[1], frames[2])
	}
	f.Fuzz(func(t *testing.T, first, second, third []byte) {
		synctest.Test(t, func(t *testing.T) {
			s := newSim(1, 1)
			o := s.options(1)
			o.Logger = slog.New(slog.DiscardHandler)
			n := s.open(t, o)
			defer n.Close()
			var holds []*Hold
			for _, name := range []string{"a", "fast/a"} {
				h, err := n.Acquire(soon(t), name)
				require.NoError(t, err)
				holds = append(holds, h)
			}
			caller := &link.Caller{Name: "fuzz", MaxClients: 10, Quotas: []Quota{{Holds: 5}},
				Authorize: func(context.Context, string, string) error { return nil }}
			mine, theirs := link.Pipe()
			var serving sync.WaitGroup
			serving.Go(func() { _ = n.serve(t.Context(), caller, theirs) })
			hangUpAfter(mine, first, second, third)
			serving.Wait()
			for _, h := range holds {
				require.NoError(t, h.Validate(soon(t)))
			}
		})
	})
}
