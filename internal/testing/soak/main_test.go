package main

import (
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A test binary exits with 0 when its -run pattern matches nothing.
func TestPatternThatMatchesNothingFails(t *testing.T) {
	binary, err := os.Executable()
	require.NoError(t, err)
	err = play(t.Context(), binary, "TestMissing", 0, time.Second, 1, new(tally))
	require.ErrorContains(t, err, "TestMissing played no seed")
}
