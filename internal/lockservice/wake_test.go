package lockservice

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/machine"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

func TestEffectWakesOnlyTheCallsOfItsClaim(t *testing.T) {
	m := machine.New(wire.Version)
	g := &serviceGroup{srv: &service{Env: new(proc.Env)}, Group: &local.Group{Group: &session.Group{Machine: m}}}
	id := sessions.ID{Replica: sessions.FirstClient, Epoch: wire.ServiceClientEpoch, Seq: 1}
	u := &trackedSession{calls: make(map[link.Claim][]*acquireCall)}
	g.srv.tracked = map[uint64]*trackedSession{id.Replica: u}
	var calls []*acquireCall
	for number := range uint64(100) {
		ac := &acquireCall{srv: g.srv, tracked: u, request: session.AcquireArgs{Name: "a"}, number: number + 1}
		ac.register()
		calls = append(calls, ac)
	}
	g.handleEffectLocked(&lockfsm.Effect{Kind: lockfsm.Granted, Session: id, RequestSeq: 7, Name: "a"})
	var woken []uint64
	for _, ac := range calls {
		if len(ac.wake) > 0 {
			woken = append(woken, ac.number)
		}
	}
	require.Equal(t, []uint64{7}, woken)
}
