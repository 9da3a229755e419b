package members

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// Only the owner of the fast tier is starved by its clients. If it passed the tier on, they would starve the next owner.
func TestOwnerThatIsBusyWithClientsIsOverloaded(t *testing.T) {
	const interval, memory, now = 500 * time.Millisecond, 6 * time.Second, time.Minute
	idlePeers := map[uint64]raft.DelayReport{2: {}, 3: {}}
	for name, c := range map[string]struct {
		serving time.Duration
		clients int
		want    bool
	}{
		"by many clients":         {interval / 4, 1200, true},
		"by its own program":      {interval / 50, 1200, false},
		"by clients that are few": {interval / 4, 4, false},
	} {
		t.Run(name, func(t *testing.T) {
			o := overloadDetector{memory: memory, countClients: func() int { return c.clients }, overloadedAt: make(map[uint64]time.Duration)}
			o.observeServing(c.serving, interval, now)
			require.Equal(t, c.want, o.observe(overloadDelay, idlePeers, now))

			o.observeServing(0, interval, now+memory/2)
			require.Equal(t, c.want, o.observe(overloadDelay, idlePeers, now+memory/2), "the clients rest between waves")
			require.False(t, o.observe(overloadDelay, idlePeers, now+memory))
		})
	}
}
