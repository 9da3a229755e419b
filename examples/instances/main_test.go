package main

import (
	"bytes"
	"os"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"
)

// mainEnv makes the test binary act as the program, which saves a second build.
const mainEnv = "QUORUMLOCK_INSTANCES_MAIN"

func TestMain(m *testing.M) {
	if os.Getenv(mainEnv) != "" || os.Getenv(instanceEnv) != "" {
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
	self, err := os.Executable()
	require.NoError(t, err)
	tmp := t.TempDir()
	cmd := exec.Command(self, "-short")
	cmd.Env = append(os.Environ(), mainEnv+"=1", "TMPDIR="+tmp)
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.Regexp(t, `rolling update .* 3 running, 3 voting; moves of the singleton: 1,`, string(out))
	require.Contains(t, string(out), "The audit HOLDS")
	left, err := os.ReadDir(tmp)
	require.NoError(t, err)
	require.Empty(t, left)
}

func TestUsage(t *testing.T) {
	for _, args := range [][]string{{"-x"}, {"now"}} {
		var stdout, stderr bytes.Buffer
		require.Equal(t, exitUsage, run(args, &stdout, &stderr), args)
		require.Empty(t, stdout.String())
		require.NotEmpty(t, stderr.String())
	}
}
