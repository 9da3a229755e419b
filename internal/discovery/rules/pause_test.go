package rules

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func mayServe(in *instance) bool { return DecideServing(in.State, in.now).MayServe(in.now) }

func TestPauseIsNoticedWhenServingEnds(t *testing.T) {
	for pause, isTooLong := range map[time.Duration]bool{times.MaxPause - 1: false, times.MaxPause: true} {
		in := newInstance()
		in.Pause = DecideServing(in.State, in.now)
		in.now.Lease += pause // the uptime stands still while a machine is suspended
		require.Equal(t, isTooLong, WasPaused(in.State, in.now))
		require.Equal(t, !isTooLong, in.Pause.MayServe(in.now))
	}
}

func TestServingAfterAPause(t *testing.T) {
	hasTriedHost2 := func(in *instance) {
		in.answer(1, 2)
		in.follow(clusterOf(1, 1, 1, 2))
		in.StartReplica(1)
		in.Pause = DecideServing(in.State, in.now)
		in.wait(times.MaxPause)
		in.NotePause(in.now)
		in.PeerAt(addr(2)).TriedAt = in.now.Uptime
	}
	check(t, hasTriedHost2, mayServe, []row[bool]{
		{"it has not read its list", nil, false},
		{"it has read its list", func(in *instance) { in.answer(1, 2) }, true},
		{"it has not tried a new address", func(in *instance) { in.answer(1, 2, 3) }, false},
		{"its exchange began before the pause", func(in *instance) {
			in.answer(1, 2)
			in.PeerAt(addr(2)).TriedAt--
		}, false},
		{"another listed cluster runs", func(in *instance) {
			in.answer(1, 2)
			in.leads(2, clusterOf(2, 1, 2))
		}, false},
		{"its own cluster runs", func(in *instance) {
			in.answer(1, 2)
			in.leads(2, in.Cluster())
		}, true},
		{"its lookup fails", (*instance).failLookup, false},
		{"with Join, it has not read its list", func(in *instance) { in.Join = true }, false},
		{"with Join, its lookup fails", func(in *instance) {
			in.Join = true
			in.failLookup()
		}, true},
		{"it hosts no replica", func(in *instance) { in.EndReplica(in.Replica()) }, true},
	})
}
