package local

import (
	"context"
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// ExpireClients ends the sessions of the clients with the given keys without waiting for their leases, so their processes
// must be gone. It returns nil once no group knows any of them. See docs/design/sessions.md, "Restart".
func (ls *State) ExpireClients(ctx context.Context, keys [][16]byte) error {
	return proc.Parallel(ls.Groups, func(g *Group) error {
		if err := g.Barrier(ctx); err != nil {
			return err
		}
		if commands := g.expiriesOf(keys); len(commands) > 0 {
			g.ProposeCommands(commands...)
		}
		if len(g.expiriesOf(keys)) > 0 { // the proposal was lost, or a late renewal came first
			return fmt.Errorf("%w: the sessions of a former process have not ended yet", errs.ErrNoQuorum)
		}
		return nil
	})
}

// expiriesOf returns the commands that end all sessions of the given clients, and make the group forget them.
func (g *Group) expiriesOf(keys [][16]byte) (commands []wire.Command) {
	g.Machine.View(func(state lockfsm.View) {
		for _, key := range keys {
			if id := state.Client(key); !id.IsZero() {
				commands = append(commands, wire.Command{
					Op: wire.Expire, Replica: id.Replica, Epoch: id.Epoch,
					Renewal: state.Registry().Process(id.Replica, id.Epoch).Renewal, TTL: uint64(wire.MaxTTL / time.Millisecond),
				})
			}
		}
	})
	return commands
}
