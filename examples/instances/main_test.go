package main

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/exampletest"
)

func TestMain(m *testing.M) {
	if exampletest.IsProgram() || os.Getenv(instanceEnv) != "" {
		main() // does not return
	}
	os.Exit(m.Run())
}

// The instances have the default timeouts and mostly wait, so this test may run beside others.
func TestShortStory(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for the grace period of a new cluster")
	}
	t.Parallel()
	out := exampletest.Run(t, "-short")
	require.Regexp(t, `rolling update .* 3 running, 3 voting; moves of the singleton: 1,`, out)
	require.Contains(t, out, "The audit HOLDS")
}

func TestUsage(t *testing.T) {
	exampletest.RequireUsageErrors(t, run, exitUsage)
}
