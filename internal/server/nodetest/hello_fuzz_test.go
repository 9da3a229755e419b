package server_test

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// However a link begins, with a hello or as a link to a slot, the replica goes on and others keep their locks.
func FuzzHellos(f *testing.F) {
	secret := make([]byte, 32)
	greeting := func(change func(*protocol.Hello)) []byte {
		h := simtest.Hello(secret)
		change(&h)
		return protocol.JSONFrame(protocol.FrameHello, h)
	}
	plain := greeting(func(*protocol.Hello) {})
	ask := protocol.JSONFrame(protocol.FrameQuery, protocol.Query{Number: 1, Kind: protocol.QueryLocks, Prefix: quorumlock.FastPrefix, After: "fast/"})
	toSlot := protocol.JSONFrame(protocol.FrameSlot, protocol.SlotHello{Slot: shard.SlotOf("fast/a")})
	for _, frames := range [][3][]byte{
		{},
		{plain, ask, plain},
		{greeting(func(h *protocol.Hello) { h.ResumeNonce = 5 }), {protocol.FrameConfirmHello}, ask},
		{greeting(func(h *protocol.Hello) {
			h.ResumeNonce, h.Client, h.FirstBatch, h.MaxPreviousNumber = 1<<63, 1<<63, 1<<63, 1<<63
		}), {protocol.FrameConfirmHello}},
		{greeting(func(h *protocol.Hello) {
			h.Digests, h.Cluster = make([]lockfsm.Digest, 3), &protocol.ClusterRef{Name: "other", ID: "id"}
		})},
		{greeting(func(h *protocol.Hello) { h.Secret, h.TTL, h.Level = nil, -1, 0 })},
		{toSlot, plain, ask},
		{toSlot, plain, protocol.GroupFrame(protocol.FrameEntry, 0, wire.AppendEntry(nil, &wire.Entry{Replica: 1, Epoch: 1, Batch: 1}))},
		{toSlot, []byte("hnull"), {protocol.FrameEntry}},
		{protocol.JSONFrame(protocol.FrameSlot, protocol.SlotHello{Slot: 1, Cluster: &protocol.ClusterRef{Name: "other"}, Secret: secret}), plain},
		{protocol.JSONFrame(protocol.FrameSlot, protocol.SlotHello{Slot: shard.Slots})},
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
			serving.Go(func() { _ = door.Core(n).Serve(t.Context(), caller, theirs) })
			simtest.HangUpAfter(mine, first, second, third)
			serving.Wait()
			for _, h := range holds {
				require.NoError(t, h.Validate(simtest.Soon(t)))
			}
		})
	})
}
