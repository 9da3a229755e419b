package simulation

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// numRemoteClients is the number of Go clients that lock through the instances without being listed.
const numRemoteClients = 2

// runRemoteClient connects a Go client, and starts the same program in it as in an instance. The client knows the present
// list, or has the one address of a round-robin balancer.
func (w *fleet) runRemoteClient(p *process) {
	l := w.newLife(p)
	var o quorumlock.Options
	w.equip(&o, l)
	var dials atomic.Uint64
	isBalanced := l.dice.chance(.5)
	route := link.Route{
		Dial: func(ctx context.Context) (link.Stream, error) { return w.dialInstance(ctx, dials.Add(1)) },
		Addresses: func() int {
			if isBalanced {
				return 1
			}
			return len(w.listed())
		},
	}
	for !w.over() {
		ctx, cancel := context.WithTimeout(w.ctx, w.TTL)
		node, err := door.Connect(ctx, o, route)
		cancel()
		if err == nil {
			w.note(func() { l.node, p.life = node, l })
			w.startProgram(l)
			return
		}
		if !errors.Is(err, quorumlock.ErrNoQuorum) {
			w.surprise("%s does not connect: %v", l.Name, err)
			return
		}
	}
}

// dialInstance dials the nth listed pod. The link is in memory, so no partition affects it.
func (w *fleet) dialInstance(ctx context.Context, n uint64) (link.Stream, error) {
	pause(ctx, time.Millisecond)
	var target *life
	if pods := w.listed(); len(pods) > 0 {
		target = read(w.world, &pods[n%uint64(len(pods))].life)
	}
	if target == nil {
		return nil, errors.New("connection refused")
	}
	return simtest.DialRemote(w.ctx, target.node, &link.Caller{Host: "remote", MaxClients: 100}, &w.background)
}
