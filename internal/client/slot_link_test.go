package client

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/sessions"
)

// A link to a slot passes a welcome only from the client's own cluster.
func FuzzSlotLink(f *testing.F) {
	for _, cluster := range []string{"fuzz, slot 1", "other, slot 1"} {
		w := protocol.JSONFrame(protocol.FrameWelcome, protocol.Welcome{Client: sessions.ID{Replica: sessions.FirstClient + 1, Epoch: 1}, Cluster: cluster, Replica: 1, Groups: 1, ElectionTimeout: time.Second})
		f.Add(w, []byte{}, "")
		f.Add(w, []byte{}, "id")
		f.Add(protocol.JSONFrame(protocol.FrameCluster, protocol.SlotHelloResponse{ClusterRef: protocol.ClusterRef{Name: "fuzz", ID: "id"}, Revision: protocol.Revision}), w, "id")
	}
	f.Add([]byte{}, []byte{}, "")
	f.Fuzz(func(t *testing.T, first, second []byte, id string) {
		synctest.Test(t, func(t *testing.T) {
			mine, theirs := link.Pipe()
			var replica sync.WaitGroup
			defer replica.Wait()
			defer mine.Close()
			replica.Go(func() {
				defer theirs.Close()
				_, _ = theirs.Send(first), theirs.Send(second) // the other end may have hung up
				synctest.Wait()
			})
			client := new(Client)
			client.router.turns = newSlotTurns(new(proc.Env))
			l := &slotLink{Stream: mine, dialer: &slotDialer{client: client}, clusterBinding: &clusterBinding{cluster: protocol.ClusterRef{Name: "fuzz", ID: id}, ctx: t.Context()}}
			frame, err := l.Receive()
			if err != nil || len(first) > 0 && first[0] == protocol.FrameCluster {
				return
			}
			var w protocol.Welcome
			require.NoError(t, protocol.ReadJSON(frame, &w))
			require.NotEmpty(t, w.RejectReason, "%q", frame)
		})
	})
}
