package main

import (
	"bytes"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestOnlyCompleteTestsAreLeftOut(t *testing.T) {
	testenv.SkipSlow(t)
	const prefix = "github.com/quorumlock/quorumlock/internal/testing/remaining/testdata/"
	events, err := exec.Command("go", "test", "-short", "-json", "-vet=off", "./testdata/sample", "./testdata/crash", "./testdata/broken").Output()
	require.ErrorAs(t, err, new(*exec.ExitError))

	var report strings.Builder
	path := filepath.Join(t.TempDir(), "remaining")
	require.NoError(t, writeRemaining(bytes.NewReader(events), &report, path))

	remaining, err := os.ReadFile(path)
	require.NoError(t, err)
	require.ElementsMatch(t, []string{
		"sample TestSlow",
		"sample TestSkippedSubtest",
		"sample TestSized",
		"sample TestSizedInAParallelBubble",
		"sample TestFails",
		"sample Example_hidden",
		"crash TestComplete",
		"crash TestAfterTheCrash",
		"broken TestDoesNotCompile",
	}, strings.Split(strings.TrimSpace(strings.ReplaceAll(string(remaining), prefix, "")), "\n"))

	for _, text := range []string{"the reason of a failure", "the reason of a crash", "undefined: notDeclared", "FAIL\t" + prefix + "sample"} {
		require.Contains(t, report.String(), text)
	}
	require.NotContains(t, report.String(), "the log of a test that passes")
}

// An empty file would mean that no test remains.
func TestOtherInputWritesNoFile(t *testing.T) {
	for _, input := range []string{"", "ok  \texample.com/p\t0.1s\n"} {
		path := filepath.Join(t.TempDir(), "remaining")
		require.ErrorContains(t, writeRemaining(strings.NewReader(input), io.Discard, path), "go test -json")
		require.NoFileExists(t, path)
	}
}
