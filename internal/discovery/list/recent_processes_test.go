package list

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

func TestPromiseForbidsAnAnswerFromTheRestart(t *testing.T) {
	const promisedAt = time.Hour
	for _, tt := range []struct {
		name    string
		list    *List
		forbids bool
	}{
		{"the answer names the process", listOf(promisedAt, 1, 2), false},
		{"the answer may be cached", listOf(promisedAt+timing.MaxAnswerAge-1, 1), true},
		{"the answer cannot be cached", listOf(promisedAt+timing.MaxAnswerAge, 1), false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			obstacle := Promises{addr(2): promisedAt}.Obstacle(tt.list, report.Label{}.At)
			require.Equal(t, tt.forbids, obstacle != "", obstacle)
		})
	}
}
