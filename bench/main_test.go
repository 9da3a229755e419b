package main

import (
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestBadSizesAreUsageErrors(t *testing.T) {
	for _, flag := range []string{"-callers=", "-callers=0", "-callers=1,x", "-callers=80001", "-limit=0", "-limit=-1s", "-limit=5", "-rates=0", "-rates=9000,x", "-held=0", "-clients=1", "-offer=0"} {
		var stderr strings.Builder
		require.Equal(t, exitUsage, run([]string{flag}, io.Discard, &stderr), flag)
		require.Contains(t, stderr.String(), "must be a", flag)
	}
}

func TestHelpDescribesEveryJob(t *testing.T) {
	var help strings.Builder
	require.Equal(t, exitOK, run([]string{"-h"}, io.Discard, &help))
	for _, name := range jobNames() {
		require.Regexp(t, `(?m)^  `+name+` +\S+ \S+`, help.String())
	}
	require.Contains(t, help.String(), "-short", "the flags follow")
}
