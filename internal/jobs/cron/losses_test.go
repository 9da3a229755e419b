package cron

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestLossesAreStoredInOrder(t *testing.T) {
	require.EqualValues(t, math.MinInt64+2<<31+3, Losses{SkippedAt: lossEpoch + 2000, FailedAt: lossEpoch + 3999}.Tick(), "clusters store this format")
	var all Losses
	for _, loss := range []Losses{{FailedAt: at(5)}, {SkippedAt: at(1)}, {FailedAt: at(6)}, {SkippedAt: at(2), FailedAt: at(3)}} {
		merged := all.Merge(loss)
		require.Greater(t, merged.Tick(), all.Tick())
		all = merged
	}
	require.Equal(t, Losses{SkippedAt: at(2), FailedAt: at(6)}, parseLosses(all.Tick()))
	require.Negative(t, all.Tick())
}

func TestLossOfAClockThatWasAheadIsIgnored(t *testing.T) {
	r := RecordOf("a", nil, at(1))
	require.Equal(t, Losses{FailedAt: at(1)}, r.Plausible(Losses{SkippedAt: at(600), FailedAt: at(1)}))
}
