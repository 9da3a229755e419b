// Package exampletest tests an example as a whole program. The test binary acts as that program, which saves a second build.
package exampletest

import (
	"bytes"
	"io"
	"os"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"
)

// mainEnv makes the test binary act as the program.
const mainEnv = "QUORUMLOCK_EXAMPLE_MAIN"

// IsProgram reports whether Run has started this process. TestMain must then call main.
func IsProgram() bool { return os.Getenv(mainEnv) != "" }

// Run runs the program and returns its output. The program must succeed, and leave no temporary files.
func Run(t *testing.T, args ...string) string {
	t.Helper()
	self, err := os.Executable()
	require.NoError(t, err)
	tmp := t.TempDir()
	cmd := exec.Command(self, args...)
	cmd.Env = append(os.Environ(), mainEnv+"=1", "TMPDIR="+tmp)
	output, err := cmd.CombinedOutput()
	t.Logf("\n%s", output)
	require.NoError(t, err)

	left, err := os.ReadDir(tmp)
	require.NoError(t, err)
	require.Empty(t, left)
	return string(output)
}

// RequireUsageErrors checks that run answers an unknown flag and an argument with the status, and only on stderr.
func RequireUsageErrors(t *testing.T, run func(args []string, stdout, stderr io.Writer) int, status int) {
	t.Helper()
	for _, args := range [][]string{{"-x"}, {"now"}} {
		var stdout, stderr bytes.Buffer
		require.Equal(t, status, run(args, &stdout, &stderr), args)
		require.Empty(t, stdout.String())
		require.NotEmpty(t, stderr.String())
	}
}
