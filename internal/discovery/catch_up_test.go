package discovery

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/report"
)

const (
	catchUpPatience = 30 * time.Second
	neverGivenUp    = time.Hour
)

// givenUpAfter shows w a new replica once a second, and returns how long w keeps it.
func givenUpAfter(w *catchUpWatch, id uint64, stateAt func(time.Duration) report.RaftState) time.Duration {
	for now := time.Duration(0); now < neverGivenUp; now += time.Second {
		if isStuck, _ := w.observe(now, report.Member{ID: id, Address: addr(4)}, &report.ReplicaState{RaftState: stateAt(now)}); isStuck {
			return now
		}
	}
	return neverGivenUp
}

func always(state report.RaftState) func(time.Duration) report.RaftState {
	return func(time.Duration) report.RaftState { return state }
}

func TestNewReplicaIsGivenUpOnlyWithoutProgress(t *testing.T) {
	progressUntil := func(end time.Duration) func(time.Duration) report.RaftState {
		return func(now time.Duration) report.RaftState {
			return report.RaftState{Progress: 1 + uint64(min(now, end)/(20*time.Second))}
		}
	}
	for name, c := range map[string]struct {
		stateAt func(time.Duration) report.RaftState
		want    time.Duration
	}{
		"slow progress":      {progressUntil(neverGivenUp), neverGivenUp},
		"progress that ends": {progressUntil(time.Minute), time.Minute + catchUpPatience},
		"it does not open":   {always(report.RaftState{}), catchUpPatience},
	} {
		w := &catchUpWatch{patience: catchUpPatience}
		require.Equal(t, c.want, givenUpAfter(w, 4, c.stateAt), name)
	}
}

func TestEachReplicaOfAnInstanceGetsMoreTime(t *testing.T) {
	w := &catchUpWatch{patience: catchUpPatience}
	opening := always(report.RaftState{})
	require.Equal(t, catchUpPatience, givenUpAfter(w, 4, opening))
	require.Equal(t, 2*catchUpPatience, givenUpAfter(w, 5, opening))

	w.forgetFormer(clusterOf(1, 5, 1), func(string) bool { return false })
	require.Empty(t, w.replicas)
	require.Equal(t, catchUpPatience, givenUpAfter(w, 6, opening), "another instance may have the address now")
}

func TestTimeAsAReadyReplicaIsNoLackOfProgress(t *testing.T) {
	w := catchUpWatch{patience: catchUpPatience}
	m := report.Member{ID: 2, Address: addr(2)}
	w.observe(0, m, &report.ReplicaState{ID: m.ID})
	w.observe(time.Second, m, &report.ReplicaState{ID: m.ID, RaftState: report.RaftState{Ready: true}})
	isStuck, _ := w.observe(time.Hour, m, nil /* state */)
	require.False(t, isStuck)
}
