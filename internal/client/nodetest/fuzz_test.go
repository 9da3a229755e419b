package client_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/sessions"
)

// scriptedClient is the client that scriptedWelcome welcomes.
var scriptedClient = sessions.ID{Replica: sessions.FirstClient + 1, Epoch: 1}

func scriptedWelcome(change func(*protocol.Welcome)) []byte {
	w := protocol.Welcome{Client: scriptedClient, Cluster: "fuzz", Replica: 1, Groups: 1, ElectionTimeout: time.Second, Revision: protocol.Revision}
	change(&w)
	return protocol.JSONFrame(protocol.FrameWelcome, w)
}

func noticesFrame(effects ...lockfsm.Effect) []byte {
	frame := wire.AppendNoticeCount([]byte{protocol.FrameNotices}, len(effects))
	for i := range effects {
		notice := protocol.NoticeOf(0, &effects[i])
		frame = wire.AppendNotice(frame, &notice)
	}
	return frame
}

// withScriptedReplica opens a client of a replica that says these frames and is gone then. If the client opens, it
// is used meanwhile, and must close without leaving a goroutine.
func withScriptedReplica(t *testing.T, frames [][]byte, use func(ctx context.Context, c *quorumlock.Node)) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		defer cancel()
		mine, theirs := link.Pipe()
		var replica sync.WaitGroup
		defer replica.Wait()
		replica.Go(func() { simtest.HangUpAfter(theirs, frames...) })
		streams := make(chan link.Stream, 1)
		streams <- mine
		o := quorumlock.Options{Logger: slog.New(slog.DiscardHandler)}
		c, err := simtest.OpenClient(ctx, o, func(context.Context) (link.Stream, error) {
			select {
			case s := <-streams:
				return s, nil
			default:
				return nil, errors.New("gone")
			}
		})
		if err == nil {
			use(ctx, c)
			require.NoError(t, c.Close())
		}
	})
}

// A client opens only with a welcome that it can work with.
func FuzzWelcome(f *testing.F) {
	for _, change := range []func(*protocol.Welcome){
		func(*protocol.Welcome) {},
		func(w *protocol.Welcome) {
			w.Groups, w.ClusterID, w.ParentClusterID, w.FirstBatch, w.TTL = 3, "a", "b", 1<<32, time.Minute
		},
		func(w *protocol.Welcome) { w.RejectReason, w.Foreign, w.WouldAccept = "no", true, true },
		func(w *protocol.Welcome) { w.TakenOver = true },
		func(w *protocol.Welcome) { w.Groups = 0 },
		func(w *protocol.Welcome) { w.Groups = -1 },
		func(w *protocol.Welcome) { w.Groups = 1 << 30 },
		func(w *protocol.Welcome) { w.ElectionTimeout = 0 },
		func(w *protocol.Welcome) { w.ElectionTimeout = -1 },
		func(w *protocol.Welcome) { w.TTL = 1 },
		func(w *protocol.Welcome) { w.Client = sessions.ID{} },
	} {
		f.Add(scriptedWelcome(change))
	}
	f.Add([]byte{})
	f.Add([]byte{protocol.FrameConfirmHello})
	f.Add([]byte("wnull"))
	f.Fuzz(func(t *testing.T, frame []byte) {
		withScriptedReplica(t, [][]byte{frame}, func(ctx context.Context, c *quorumlock.Node) {
			_, err := c.TryAcquire(ctx, "a")
			require.Error(t, err, "nobody has granted it")
		})
	})
}

// Whatever a replica says to a client with an acquire, a list and a watch under way, the calls end with their context.
func FuzzReplicaFrames(f *testing.F) {
	own := scriptedClient
	own.Seq = 1
	state := protocol.GroupFrame(protocol.FrameSnapshot, 0, lockfsm.NewAtLevel(wire.Version, wire.Version).View().Bytes())
	booted := noticesFrame(lockfsm.Effect{Kind: lockfsm.Booted, Session: scriptedClient})
	opened := noticesFrame(lockfsm.Effect{Kind: lockfsm.Renewed, Session: scriptedClient, N: 1},
		lockfsm.Effect{Kind: lockfsm.BatchApplied, Session: scriptedClient, N: 1}, lockfsm.Effect{Kind: lockfsm.Opened, Session: own})
	leader := protocol.JSONFrame(protocol.FrameLeader, protocol.LeaderNotice{Replica: 1, Term: 1})
	granted := noticesFrame(lockfsm.Effect{Kind: lockfsm.Granted, Session: own, RequestSeq: 1, Name: "a", Token: 7})
	body := func(v any) json.RawMessage { return protocol.JSONFrame(0, v)[1:] }
	for _, frame := range [][]byte{
		{}, {protocol.FrameSnapshot}, {protocol.FrameNotices}, {'?'}, state, booted, opened, leader, granted,
		protocol.JSONFrame(protocol.FrameLeader, protocol.LeaderNotice{Group: 1}),
		protocol.JSONFrame(protocol.FrameCluster, protocol.ClusterRef{Name: "fuzz", ID: "a"}),
		protocol.JSONFrame(protocol.FrameRejection, map[string]any{"Session": 1, "Hold": 1, "Busy": "no"}),
		protocol.JSONFrame(protocol.FrameResponse, protocol.Response{Number: 1, Body: body([]quorumlock.LockInfo{{Name: "a", Holders: []quorumlock.Holder{{Session: own}}}})}),
		protocol.JSONFrame(protocol.FrameResponse, protocol.Response{Number: 2, Body: body([]protocol.SentEvent{{Event: quorumlock.Event{Kind: quorumlock.EventLost}, Cause: lockfsm.CauseExpired}})}),
		protocol.JSONFrame(protocol.FrameResponse, protocol.Response{Number: 1, Unsupported: true}),
		noticesFrame(lockfsm.Effect{Kind: lockfsm.Queued, Session: own, RequestSeq: 1, Name: "a"}),
		noticesFrame(lockfsm.Effect{Kind: lockfsm.Refused, Session: own, RequestSeq: 1, Name: "a", Cause: lockfsm.CauseHeld}),
		noticesFrame(lockfsm.Effect{Kind: lockfsm.Ended, Session: own, Cause: lockfsm.CauseExpired}),
	} {
		f.Add(frame, frame)
	}
	f.Fuzz(func(t *testing.T, first, second []byte) {
		frames := [][]byte{scriptedWelcome(func(*protocol.Welcome) {}), leader, state, booted, opened, first, second}
		withScriptedReplica(t, frames, func(ctx context.Context, c *quorumlock.Node) {
			var calls sync.WaitGroup
			calls.Go(func() { _, _ = simtest.ListOf(c, ctx, "a") })
			simtest.Elapse(time.Millisecond) // so that the questions have these numbers
			calls.Go(func() {
				for range c.Watch(ctx, "a") {
				}
			})
			h, err := c.Acquire(ctx, "a")
			require.NotEqual(t, h == nil, err == nil, "either a hold or an error: %v", err)
			calls.Wait()
			if bytes.Equal(first, granted) && bytes.Equal(second, granted) {
				require.NoError(t, err, "the script does not reach the acquire")
			}
		})
	})
}
