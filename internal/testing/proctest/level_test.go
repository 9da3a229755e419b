//go:build linux

package proctest

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// Five processes of the old version are replaced by the new one, one after the other,
// with a lock that changes hands all the time. The level rises when the last is new. One
// that is started again as the old version stops with ErrFormat, and the others go on.
func TestProcessesUpgrade(t *testing.T) {
	testenv.SkipRealTime(t)
	ps := newProcesses(t, longTTL, 300*time.Millisecond, func(r *role) { r.Level = 3 })
	var last fencing.Token
	changeHands := func() {
		t.Helper()
		for _, id := range ps.ids() {
			token := ps.ask(id, "acquire", "job").Token
			require.Greater(t, token, last)
			last = token
			ps.ask(id, "release", "job")
		}
	}
	restart := func(id uint64, level byte) {
		r := ps.roles[id]
		r.Level = level
		ps.roles[id] = r
		if ps.running[id] != nil {
			ps.kill(id)
		}
		ps.start(id)
	}
	levels := func() (all []int) {
		for _, id := range ps.ids() {
			all = append(all, ps.ask(id, "status", "").Level)
		}
		return all
	}
	// shown is what every replica sees of who was upgraded, also of those that it has nothing
	// to say to.
	shown := func(want ...int) {
		t.Helper()
		for _, id := range ps.ids() {
			testenv.Eventually(t, "all are met", func() bool { return slices.Equal(want, ps.ask(id, "members", "").Levels) })
		}
	}
	speak := []int{3, 3, 3, 3, 3}
	shown(speak...)
	for id := uint64(1); id <= 5; id++ {
		changeHands()
		require.Equal(t, []int{3, 3, 3, 3, 3}, levels(), "replica %d is of the old version", id)
		restart(id, wire.Version) // without a floor, which would halt the others
		ps.ready(id)
		speak[id-1] = int(wire.Version)
		shown(speak...)
	}
	testenv.Eventually(t, "the level rises", func() bool { return slices.Equal(speak, levels()) })
	changeHands()

	restart(3, 3)
	a := ps.await(ps.give(3, "ready", ""))
	require.Contains(t, a.Err, fmt.Sprintf("level %d, and this version supports at most 3", wire.Version))
	a = ps.await(ps.give(3, "acquire", "job"))
	require.Contains(t, a.Err, quorumlock.ErrFormat.Error())
	ps.kill(3)
	changeHands()
	restart(3, 0)
	ps.ready(3)
	changeHands()
}
