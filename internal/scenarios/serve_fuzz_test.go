package scenarios

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/lab"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/simtest"
	"github.com/quorumlock/quorumlock/internal/wire"
)

// However a link begins, with a hello or as a link to a slot, the replica goes on and others keep their locks.
func FuzzHellos(f *testing.F) {
	secret := make([]byte, 32)
	greeting := func(change func(*quorumlock.XHello)) []byte {
		h := quorumlock.XHello{Secret: secret, TTL: time.Minute, Level: wire.Version, Link: 1}
		change(&h)
		return quorumlock.XJSONFrame(quorumlock.XFrameHello, h)
	}
	plain := greeting(func(*quorumlock.XHello) {})
	ask := quorumlock.XJSONFrame(quorumlock.XFrameQuestion, quorumlock.XQuestion{Number: 1, What: quorumlock.XAskLocks, Prefix: quorumlock.FastPrefix, After: "fast/"})
	toSlot := quorumlock.XJSONFrame(quorumlock.XFrameSlot, quorumlock.XSlotHello{Slot: lab.SlotOf("fast/a")})
	for _, frames := range [][3][]byte{
		{},
		{plain, ask, plain},
		{greeting(func(h *quorumlock.XHello) { h.Mark = 5 }), {quorumlock.XFrameConfirm}, ask},
		{greeting(func(h *quorumlock.XHello) { h.Mark, h.Client, h.First, h.Former = 1<<63, 1<<63, 1<<63, 1<<63 }), {quorumlock.XFrameConfirm}},
		{greeting(func(h *quorumlock.XHello) {
			h.Known, h.Home = make([]lockfsm.Sum, 3), &quorumlock.XClusterRef{Name: "other", ID: "id"}
		})},
		{greeting(func(h *quorumlock.XHello) { h.Secret, h.TTL, h.Level = nil, -1, 0 })},
		{toSlot, plain, ask},
		{toSlot, plain, quorumlock.XGroupFrame(quorumlock.XFrameEntry, 0, wire.AppendEntry(nil, &wire.Entry{Replica: 1, Epoch: 1, Batch: 1}))},
		{toSlot, []byte("hnull"), {quorumlock.XFrameEntry}},
		{quorumlock.XJSONFrame(quorumlock.XFrameSlot, quorumlock.XSlotHello{Slot: 1, Home: &quorumlock.XClusterRef{Name: "other"}, Secret: secret}), plain},
		{quorumlock.XJSONFrame(quorumlock.XFrameSlot, quorumlock.XSlotHello{Slot: quorumlock.XFastSlots})},
	} {
		f.Add(frames[0], frames[1], frames[2])
	}
	f.Fuzz(func(t *testing.T, first, second, third []byte) {
		synctest.Test(t, func(t *testing.T) {
			s := simtest.NewLog(1, 1)
			o := s.Options(1)
			o.Logger = slog.New(slog.DiscardHandler)
			n := s.Open(t, o)
			defer n.Close()
			var holds []*quorumlock.Hold
			for _, name := range []string{"a", "fast/a"} {
				h, err := n.Acquire(simtest.Soon(t), name)
				require.NoError(t, err)
				holds = append(holds, h)
			}
			caller := &link.Caller{Name: "fuzz", MaxClients: 10, Quotas: []quorumlock.Quota{{Holds: 5}},
				Authorize: func(context.Context, string, string) error { return nil }}
			mine, theirs := link.Pipe()
			var serving sync.WaitGroup
			serving.Go(func() { _ = link.Serve(t.Context(), n, caller, theirs) })
			hangUpAfter(mine, first, second, third)
			serving.Wait()
			for _, h := range holds {
				require.NoError(t, h.Validate(simtest.Soon(t)))
			}
		})
	})
}
