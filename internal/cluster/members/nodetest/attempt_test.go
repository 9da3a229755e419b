package members_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/engine/replica"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
)

// A slowHost delays reads and changes of the membership. One whose ctx ends first has no effect.
type slowHost struct {
	raft.Host
	read, change time.Duration
}

type slowEngine struct {
	raft.Engine
	host slowHost
}

func (h slowHost) Group(i int) raft.Engine { return slowEngine{h.Host.Group(i), h} }

func pause(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (e slowEngine) Membership(ctx context.Context) (raft.Membership, error) {
	if err := pause(ctx, e.host.read); err != nil {
		return raft.Membership{}, err
	}
	return e.Engine.Membership(ctx)
}

func (e slowEngine) Change(ctx context.Context, at uint64, c raft.Change) error {
	if err := pause(ctx, e.host.change); err != nil {
		return err
	}
	return e.Engine.Change(ctx, at, c)
}

// With round trips of a fifth of the election timeout, a follower's read takes two fifths.
func TestSlowReplicaHeals(t *testing.T) {
	const election = quorumlock.DefaultElectionTimeout
	for name, slow := range map[string]slowHost{"reads": {read: 2 * election / 5}, "changes": {change: 3 * election}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				peers, network, boot := []string{"a:1", "b:1", "c:1"}, lab.NewNetwork(1), time.Now().Add(-time.Hour)
				slowed := false
				open := func(address string) *quorumlock.Node {
					o := quorumlock.Options{Address: address, Peers: peers, Dir: t.TempDir()}
					probe.Install(&o, &lab.Hardware{Listen: network.Listen, Dial: network.Dial, Disk: lab.NewDisk(),
						Clock: func() time.Duration { return time.Since(boot) }})
					if slowed {
						probe.Overrides(&o).OpenEngine = func(c replica.Config, m []raft.StateMachine, ev raft.Events) (raft.Host, raft.Identity, error) {
							host, id, err := replica.Open(c, m, ev)
							return slowHost{host, slow.read, slow.change}, id, err
						}
					}
					time.Sleep(7 * time.Millisecond) // replicas whose ticks coincide split their votes
					probe.AllowSimulatedNetwork(&o)
					n, err := quorumlock.Open(o)
					require.NoError(t, err)
					t.Cleanup(func() { require.NoError(t, n.Close()) })
					return n
				}
				ctx, cancel := context.WithTimeout(t.Context(), healingLimit)
				defer cancel()
				nodes := []*quorumlock.Node{open(peers[0]), open(peers[1]), open(peers[2])}
				for _, n := range nodes {
					require.NoError(t, n.Ready(ctx))
				}
				require.NoError(t, nodes[2].Close())
				slowed = true
				require.NoError(t, open(peers[2]).Ready(ctx))
			})
		})
	}
}
