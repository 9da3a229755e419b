package remotetest

import (
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/remote"
	v1 "github.com/quorumlock/quorumlock/remote/quorumlockv1"
	"github.com/quorumlock/quorumlock/remote/quorumlockv1/quorumlockv1connect"
)

// grpc-go refuses a message of more than 4 MiB. One lock here is larger than that.
func TestAnswersFitGRPC(t *testing.T) {
	t.Parallel()
	node, ctx := testcluster.Single(t, quorumlock.Options{}), soon(t)
	holders := map[string]int{"a": 2, "crowded": 4200}
	for i := range 900 {
		holders[fmt.Sprint("doc/", i)] = 5
	}
	var all errgroup.Group
	all.SetLimit(500)
	for name, n := range holders {
		for range n {
			all.Go(func() error {
				_, err := node.Acquire(ctx, name, quorumlock.Shared(), quorumlock.Value(strings.Repeat("v", 1024)))
				return err
			})
		}
	}
	require.NoError(t, all.Wait())
	server := httptest.NewUnstartedServer(remote.NewHandler(node, remote.HandlerOptions{}))
	server.Config.Protocols = remote.Protocols()
	server.Start()
	t.Cleanup(server.Close)
	conn, err := grpc.NewClient("passthrough:///"+server.Listener.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy())
	require.NoError(t, err)
	defer conn.Close()
	count := func(into map[string]int, locks []*v1.Lock) {
		for _, l := range locks {
			into[l.Name] += len(l.Holders) + int(l.OmittedHolders)
		}
	}

	var described v1.DescribeResponse
	require.NoError(t, conn.Invoke(ctx, quorumlockv1connect.LockServiceDescribeProcedure, &v1.DescribeRequest{Name: "crowded"}, &described))
	require.Positive(t, described.Lock.OmittedHolders)
	require.Len(t, described.Lock.Holders, holders["crowded"]-int(described.Lock.OmittedHolders))

	listed := map[string]int{}
	for after := ""; ; {
		var page v1.ListResponse
		require.NoError(t, conn.Invoke(ctx, quorumlockv1connect.LockServiceListProcedure, &v1.ListRequest{After: after}, &page))
		if len(page.Locks) == 0 {
			break
		}
		count(listed, page.Locks)
		after = page.Locks[len(page.Locks)-1].Name
	}
	require.Equal(t, holders, listed)

	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, quorumlockv1connect.LockServiceWatchProcedure)
	require.NoError(t, err)
	require.NoError(t, stream.SendMsg(&v1.WatchRequest{}))
	require.NoError(t, stream.CloseSend())
	watched := map[string]int{}
	for event := new(v1.WatchResponse); event.Kind != v1.WatchResponse_KIND_SYNCED; count(watched, event.Locks) {
		require.NoError(t, stream.RecvMsg(event))
	}
	require.Equal(t, holders, watched)
}
