package replica

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestDivergentLogIsRepairedInOneStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const deposed, divergent = uint64(3), 100
		c, failures := newSimulatedReplicas(t, 3), lab.NewPeerFaults(1)
		c.faults(failures)
		c.change(deposed, func(o *Config) { o.Listen = testenv.FreeAddresses(t, 1)[0] })
		tap := newTap(t, c.network, c.options[deposed].Address, c.options[deposed].Listen)
		c.openAll()
		transfer := func(to uint64) { require.NoError(t, c.running[c.leader()].Transfer(t.Context(), to)) }
		transfer(deposed)
		c.propose(deposed, "committed")
		c.converge(1)

		failures.Isolate(deposed)
		ctx, cancel := context.WithTimeout(t.Context(), 3*electionTimeout)
		defer cancel()
		var proposals sync.WaitGroup
		for i := range divergent {
			proposals.Go(func() { _ = c.running[deposed].Propose(ctx, fmt.Append(nil, "lost ", i)) })
		}
		proposals.Wait()
		for i := range divergent {
			c.propose(1, fmt.Sprint("kept ", i))
		}
		transfer(3 - c.leader()) // a new leader probes from the end of its log
		c.settle()

		tap.mu.Lock()
		tap.portions = nil
		tap.mu.Unlock()
		failures.Heal()
		require.NotContains(t, c.converge(1+divergent), "lost 0")
		tap.mu.Lock()
		defer tap.mu.Unlock()
		require.LessOrEqual(t, len(tap.portions), 5, "messages with entries")
	})
}
