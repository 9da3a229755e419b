//go:build unix

package main

import (
	"bufio"
	"context"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestMain(m *testing.M) {
	if os.Getenv("OWNMAIN_CHILD") != "" {
		main()
		return
	}
	m.Run()
}

func TestProcessStopsCleanlyOnSIGTERM(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	dir := t.TempDir()
	cmd := exec.CommandContext(ctx, os.Args[0])
	cmd.Env = []string{"OWNMAIN_CHILD=1", "QUORUMLOCK_DEV=1", "HTTP=127.0.0.1:0", "TMPDIR=" + dir}
	stderr, err := cmd.StderrPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())

	signaled := false
	for lines := bufio.NewScanner(stderr); lines.Scan(); {
		t.Log(lines.Text())
		if !signaled && strings.Contains(lines.Text(), "exporting") {
			require.NoError(t, cmd.Process.Signal(syscall.SIGTERM))
			signaled = true
		}
	}
	require.NoError(t, cmd.Wait())
	require.True(t, signaled, "the singleton ran")
	left, err := os.ReadDir(dir)
	require.NoError(t, err)
	require.Empty(t, left, "Shutdown removes the node's directory")
}
