package node_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// TestClientReads in internal/client has the other calls of Admin that a client refuses.
func TestClientRefusesWhatOnlyAReplicaCanDo(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		c, ctx := client(), simtest.Soon(t)
		h, claim := door.Core(c).LockService(&link.Caller{MaxClients: 1}), link.Claim{Name: "job", Number: 1}
		got := make(map[string]error)
		_, _, got["Open"] = h.Open(ctx, "worker", 0)
		_, _, got["OpenNumbered"] = h.OpenNumbered(ctx, "worker", 0)
		_, _, got["Renew"] = h.Renew(ctx, "id")
		_, got["AcquireClaim"] = h.AcquireClaim(ctx, "id", claim, 0, simtest.Plain)
		got["ReleaseClaim"] = h.ReleaseClaim(ctx, "id", claim, 1)
		got["Close"] = h.Close(ctx, "id")
		_, got["Page"] = h.Page(ctx, "", "")
		got["ReplaceReplica"] = c.Admin().ReplaceReplica(ctx, quorumlock.Replacement{Dead: 3, ID: 9, Address: "127.0.0.1:9"})
		for call, err := range got {
			require.ErrorIs(t, err, quorumlock.ErrNotReplica, call)
		}
		require.NoError(t, l.WhyEnded(), "a refusal ends no link")
	})
}
