package server_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// A relay sends no AskEnd after the last answer, so an owner that kept the question would leak it. It would also refuse the number.
func TestOwnerForgetsAnAnsweredQuery(t *testing.T) {
	simtest.RunService(t, 1, func(s *simtest.Service) {
		const name = quorumlock.FastPrefix + "a"
		require.NoError(s.T, s.Hold(name).Release(s.Ctx))
		relay, owner := s.Bystander(name)
		f := simtest.ForgeInSlot(s.T, s.Nodes[relay], owner, shard.SlotOf(name))
		defer f.Close()
		q := &protocol.ServiceQuery{Op: wire.AcquireWithOptions, Session: "worker", TTL: 10 * time.Second, Lock: name, Mode: quorumlock.ModeExclusive}
		for range 2 {
			a := f.Ask(protocol.Query{Number: 1, Kind: protocol.QueryService, Service: q})
			require.False(s.T, a.ServerFailed)
			require.True(s.T, a.Last)
		}
	})
}
