package main

import (
	"bytes"
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

// A function that has moved would count as free.
func TestCountersNameFunctionsOfThisProgram(t *testing.T) {
	path, err := os.Executable()
	require.NoError(t, err)
	program, err := os.ReadFile(path)
	require.NoError(t, err)
	for _, prefix := range counters {
		require.True(t, bytes.Contains(program, []byte(internalPackages+prefix)), prefix)
	}
}
