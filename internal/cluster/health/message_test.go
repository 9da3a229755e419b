package health

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/locktype"
)

func TestParseReversesString(t *testing.T) {
	for _, m := range []Message{{}, {"a. b: c", "", ""}, {"a", "B. C", ""}, {"a", "", "d"}, {"a", "B", "d"}} {
		require.Equal(t, m, Parse(m.String()))
	}
}

func TestSummaryLeadsWithTheProblem(t *testing.T) {
	for pattern, o := range map[string]Observation{
		"^replica 3 at a:3 does not respond; 2 of 3":                              replica(3, 1),
		"^replica 3 at a:3, replica 4 at a:4 and replica 5 at a:5 do not respond": replica(5, 3),
		"^replica 2 at a:2: its round trip":                                       replica(3, 0, contact(raft.Contact{RoundTrip: 2 * s}, 2)),
		"^replica 3 at a:3 does not respond; replica 2 at a:2 ":                   replica(3, 2, wiped),
		"^an obstacle": instance(leaderless(9*s, NoCluster)),
	} {
		require.Regexp(t, pattern, Assess(o).Summary)
	}
	require.Equal(t, "a, b, c, d and 2 more do not respond", DescribeSilence([]string{"a", "b", "c", "d", "e", "f"}))
}

func TestStepOfASummaryIsTheNextStep(t *testing.T) {
	r := Assess(replica(3, 2, wiped))
	require.Contains(t, r.NextStep(), "quorumlock backup")
	require.NotContains(t, r.String(), "quorumlock backup", "a log record would have it twice")
	told := Assess(client(silent, func(o *Observation) { o.Outage = r.Summary }))
	require.Contains(t, told.NextStep(), "dashboard of a replica")
}

func TestTextsThatReleasesMatch(t *testing.T) {
	// Release 6691710f recognizes a stalled disk by the start of the summary.
	require.Regexp(t, "^the disk of this replica is stalled", Assess(replica(3, 2, stalled(9*s))).Summary)
	// A client cuts this prefix from a replica's rejection, and takes the rest for the summary.
	require.EqualError(t, &locktype.NoQuorumError{Health: locktype.Health{Summary: "why"}}, "quorumlock: no quorum: why")
	// The command finds the progress of a membership change after this text.
	require.EqualError(t, errs.ErrUnfinished, "quorumlock: membership change is not complete")
}
