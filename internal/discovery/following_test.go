package discovery

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/exchange"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

// A transition only changes the state. These cases show that the instance then stops its replica, and ends its sessions.
func TestTransitionsTakeEffect(t *testing.T) {
	own := clusterOf(1, 1, 1, 2)
	rival := leaderReport(clusterOf(2, 1, 3, 4), 3)
	founder := func(in *testInstance) *fakeReplica {
		in.settle(1)
		return in.requireFounds()
	}
	voter := func(in *testInstance) *fakeReplica {
		leader := leaderReport(own, 2)
		in.follow(leader)
		return in.invite(1, leader)
	}
	for _, tt := range []struct {
		name         string
		start        func(*testInstance) *fakeReplica
		event        func(*testInstance)
		endsSessions bool
	}{
		{"a founder hears of a rival", founder, func(in *testInstance) { in.hear(rival) }, false},
		{"a founder leaves the list", founder, func(in *testInstance) { in.answer(2) }, false},
		{"a founder moves", founder, func(in *testInstance) { in.setAddress(addr(9)) }, true},
		{"a voter moves", voter, func(in *testInstance) { in.setAddress(addr(9)) }, false},
		{"a voter must move, and has no substitute", voter, func(in *testInstance) {
			in.answer(9)
			time.Sleep(timing.MaxAnswerAge + in.times.Stuck)
			in.answer(9)
			change := in.address.moveAfterHandover(addr(1), addrs(9))
			require.NoError(in.t, change.err)
			in.changeAddress(change)
		}, false},
		{"a voter is removed", voter, func(in *testInstance) { in.hear(voterReport(clusterOf(1, 2, 2), 2)) }, false},
		{"a voter's cluster is replaced", voter, func(in *testInstance) { in.hear(&report.Report{Address: addr(3), Replaced: own.ID}) }, true},
		{"a voter adopts a later cluster", voter, func(in *testInstance) {
			in.answer(1, 2, 3, 4)
			in.hear(rival)
		}, true},
		{"a voter's list names only a rival", voter, func(in *testInstance) {
			time.Sleep(timing.MaxAnswerAge)
			in.settle(3, 4)
			in.observe(&exchange.Message{Report: rival})
		}, true},
		{"a voter proposes", voter, func(in *testInstance) {
			time.Sleep(timing.MaxAnswerAge)
			in.settle(1)
			in.requireFounds()
		}, true},
	} {
		runInBubble(t, tt.name, func(t *testing.T, f *fixture) {
			in := f.open(1)
			r := tt.start(in)
			tt.event(in)
			synctest.Wait()
			require.True(t, r.closed.Load())
			require.Equal(t, tt.endsSessions, in.abandoned.Load() > 0)
		})
	}
}
