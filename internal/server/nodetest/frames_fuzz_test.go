package server_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/server"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/sessions"
)

// Whatever a client sends, what comes into the log speaks for that client alone, and of what it may do.
func FuzzFrames(f *testing.F) {
	self := sessions.ID{Replica: sessions.FirstClient, Epoch: 1}
	entry := func(group int, batch uint64, c ...wire.Command) []byte {
		return protocol.GroupFrame(protocol.FrameEntry, group, wire.AppendEntry(nil, &wire.Entry{Replica: self.Replica, Epoch: 1, Renewal: 3, Batch: batch, Commands: c}))
	}
	acquire := entry(0, 2, wire.Command{Op: wire.Acquire, Session: 1, RequestSeq: 1, Name: "a", Mode: uint8(quorumlock.ModeExclusive)})
	for _, frame := range [][]byte{
		nil, {protocol.FrameEntry}, {protocol.FrameQuery}, protocol.JSONFrame(protocol.FrameHello, protocol.Hello{}), protocol.JSONFrame(protocol.FrameQuery, protocol.Query{Kind: protocol.QueryLock, Name: "a"}),
		protocol.JSONFrame(protocol.FrameQuery, protocol.Query{Kind: protocol.QueryLocks, Prefix: "a"}), entry(0, 0), entry(9, 1),
		entry(0, 2, wire.Command{Op: wire.Open, Session: 2, TTL: 1000, Owner: "a"}), acquire,
		entry(0, 2, wire.Command{Op: wire.Acquire, Session: 1, RequestSeq: 2, Name: "secret", Mode: 1}),
		entry(0, 2, wire.Command{Op: wire.AcquireWithOptions, Session: 1, RequestSeq: 3, Mode: 1, Extras: &wire.Extras{Names: []string{"a", "secret"}}}),
		entry(0, 2, wire.Command{Op: wire.ClaimTick, Name: "a", Extras: &wire.Extras{Tick: 1, CallID: 1}}), entry(0, 2, wire.Command{Op: wire.Boot}),
	} {
		f.Add(frame)
	}
	caller := &link.Caller{Name: "fuzz", MaxClients: 10, Quotas: []quorumlock.Quota{{Holds: 5}}, Authorize: func(_ context.Context, _, name string) error {
		if strings.Contains(name, "secret") {
			return errors.New("no")
		}
		return nil
	}}
	f.Fuzz(func(t *testing.T, frame []byte) {
		synctest.Test(t, func(t *testing.T) {
			s := simtest.NewLog(1, 1)
			o := s.Options(1)
			o.Logger = slog.New(slog.DiscardHandler)
			n := s.Open(t, o)
			defer n.Close()
			require.NoError(t, n.Ready(simtest.Soon(t)))
			simtest.AwaitReady(t, map[uint64]*quorumlock.Node{1: n})
			mine, theirs := link.Pipe()
			var serving sync.WaitGroup
			defer serving.Wait()
			defer mine.Close()
			serving.Go(func() { _ = door.Core(n).Serve(t.Context(), caller, theirs) })
			client := simtest.ForgeOver(t, mine)
			require.Equal(t, self, sessions.ID{Replica: client.Entry.Replica, Epoch: client.Entry.Epoch})
			synctest.Wait()
			before := len(s.Entries())
			simtest.HangUpAfter(mine, entry(0, 1, simtest.ForgedOpen), frame)
			simtest.Elapse(quorumlock.DefaultElectionTimeout) // renewals are passed on in rounds
			synctest.Wait()
			for _, bundle := range s.Entries()[before:] {
				for _, one := range wire.Unbundle(nil, bundle) {
					var e wire.Entry
					require.NoError(t, wire.DecodeEntry(one, &e))
					if e.Replica != 1 {
						require.Equal(t, self, sessions.ID{Replica: e.Replica, Epoch: e.Epoch})
					}
					for i := range e.Commands {
						c := &e.Commands[i]
						require.Equal(t, e.Replica != 1, protocol.ClientMayPropose(e.Replica, c), "%v", c.Op)
						_, names := server.RequiredAccess(c)
						for _, name := range names {
							require.NotContains(t, name, "secret")
						}
					}
				}
			}
			if bytes.Equal(frame, acquire) {
				_, err := n.TryAcquire(simtest.Soon(t), "a")
				require.ErrorIs(t, err, quorumlock.ErrHeld, "the frame does not reach the log")
			}
		})
	})
}
