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
	id := sessions.ID{Replica: sessions.FirstClient, Epoch: wire.ServiceEpoch, Seq: 1}
	u := &hostedUse{calls: make(map[link.Claim][]*hostedCall)}
	g.srv.hosted = map[uint64]*hostedUse{id.Replica: u}
	var calls []*hostedCall
	for number := range uint64(100) {
		x := &hostedCall{srv: g.srv, use: u, request: session.AcquireArgs{Name: "a"}, number: number + 1}
		x.listen()
		calls = append(calls, x)
	}
	g.tellHostedLocked(&lockfsm.Effect{Kind: lockfsm.Granted, Session: id, Hold: 7, Name: "a"})
	g.tellHostedLocked(&lockfsm.Effect{Kind: lockfsm.TimerStarted, Timer: lockfsm.Grace, Session: id, Hold: 200})
	var woken []uint64
	for _, x := range calls {
		if len(x.news) > 0 {
			woken = append(woken, x.number)
		}
	}
	require.Equal(t, []uint64{7}, woken)
}
