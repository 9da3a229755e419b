package main

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRunClaimedTwiceIsAViolation(t *testing.T) {
	h := newHistory()
	h.run(1, 100)
	h.run(2, 101)
	require.Empty(t, h.result().Wrong)
	h.run(3, 100)
	require.Len(t, h.result().Wrong, 1)
	require.Contains(t, h.result().Wrong[0], "workers 1 and 3 both claimed")
}

func TestWorkersReadTheListThatTheDirectorKeeps(t *testing.T) {
	d := &director{dir: t.TempDir(), members: make(map[uint64]string)}
	answer := func(id uint64) ([]string, error) {
		return (&worker{cfg: workerConfig{ID: id, List: d.listFile()}}).discover(t.Context())
	}
	require.NoError(t, d.enlist(1, 2))
	old := []string{d.members[1], d.members[2]}
	require.NoError(t, d.enlist(2))
	current := []string{d.members[1], d.members[2]}
	require.NotContains(t, old, d.members[2], "a new instance has a new address")

	for how, want := range map[listHarm][]string{"": current, listStale: old, listEmpty: nil, listFailing: nil} {
		d.list.Harm, d.list.Harmed, d.list.Old = how, []uint64{1}, old
		require.NoError(t, d.publish())
		got, err := answer(1)
		require.Equal(t, want, got, how)
		require.Equal(t, how == listFailing, err != nil, how)
		got, err = answer(2)
		require.NoError(t, err)
		require.Equal(t, current, got, how)
	}
}
