//go:build unix

package manifesttest

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// runSandbox runs a bash script in a sandbox without images, and returns all that both have printed.
func runSandbox(t *testing.T, nodes int, script string) (string, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	sandbox := exec.CommandContext(ctx, "./sandbox.sh", t.TempDir(), strconv.Itoa(nodes), "bash", "-euo", "pipefail", "-c", script)
	sandbox.Env = append(os.Environ(), "TMPDIR="+t.TempDir())                        // a sandbox that fails keeps its logs
	sandbox.Cancel = func() error { return sandbox.Process.Signal(syscall.SIGTERM) } // lets it remove its cgroups
	var output bytes.Buffer
	sandbox.Stdout, sandbox.Stderr = &output, &output
	err := sandbox.Run()
	require.NoError(t, ctx.Err(), "waited in vain until the sandbox ends:\n%s", &output)
	return output.String(), err
}

func needSandbox(t *testing.T) {
	t.Helper()
	if os.Getenv("QUORUMLOCK_TEST_SANDBOX") == "" {
		t.Skip("needs root and the programs that `.ci/run kubernetes` installs")
	}
}

// kubeletOf is a shell function that prints the process ID of a node's kubelet.
const kubeletOf = `kubelet_of() { pgrep --full "^kubelet .* --hostname-override $1 "; }
`

func TestSandboxNamesDaemonThatExitsAtStart(t *testing.T) {
	needSandbox(t)
	kubelet, err := exec.LookPath("kubelet")
	require.NoError(t, err)
	bin := t.TempDir()
	misconfigured := fmt.Sprintf("#!/bin/sh\nexec %q \"$@\" --max-pods many\n", kubelet)
	require.NoError(t, os.WriteFile(filepath.Join(bin, "kubelet"), []byte(misconfigured), 0o700))
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))

	output, err := runSandbox(t, 1, "true")
	require.Error(t, err, output)
	require.Contains(t, output, "node1-kubelet exited with status 1")
	require.Contains(t, output, "--max-pods")
	require.NotContains(t, output, "in vain")
}

// A kubelet exits with status 0 on SIGTERM, and that is a failure too.
func TestSandboxNamesDaemonThatExitsLater(t *testing.T) {
	needSandbox(t)
	output, err := runSandbox(t, 1, kubeletOf+`kill "$(kubelet_of node1)"; sleep infinity`)
	require.Error(t, err, output)
	require.Contains(t, output, "Kubernetes is up")
	require.Contains(t, output, "node1-kubelet exited with status 0")
}

// A kubelet exits if it reads a setting while another kubelet rewrites the same file.
func TestSandboxGivesEachNodeItsOwnKernelSettings(t *testing.T) {
	needSandbox(t)
	output, err := runSandbox(t, 2, kubeletOf+`
		for node in node1 node2; do
			cd "/proc/$(kubelet_of $node)/root/proc/sys"
			stat --format 'file %d:%i' vm/{overcommit_memory,panic_on_oom} kernel/{panic,panic_on_oops,keys/root_maxkeys,keys/root_maxbytes}
		done`)
	require.NoError(t, err, output)
	files := make(map[string]bool)
	for _, file := range regexp.MustCompile(`(?m)^file .*`).FindAllString(output, -1) {
		files[file] = true
	}
	require.Len(t, files, 2*6, output)
}
