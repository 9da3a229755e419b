package spin

import (
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"
)

// All variables are global, so partial order reduction would save nothing. NOCOMP stores each state as it is, which is faster than
// removing its padding. MEMLIM, in megabytes, ends a search that a change to a model has made too large.
var gccArgs = []string{"-w", "-O1", "-DSAFETY", "-DNOREDUCE", "-DNOCOMP", "-DMEMLIM=1024", "pan.c"}

// The size of the hash table affects only speed, since collisions are chained. A search for a violation ends early.
const (
	largeTable = "-w23"
	smallTable = "-w20"
)

// hugePages makes glibc ask for huge pages. A search reads its memory at random.
const hugePages = "GLIBC_TUNABLES=glibc.malloc.hugetlb=1:glibc.malloc.top_pad=67108864"

// A verifier is the program that Spin generates from a model.
type verifier struct{ dir, executable string }

// compile keeps the executable in the user's cache directory, under a hash of all that it is made from.
func compile(t *testing.T, model string) verifier {
	v := verifier{dir: t.TempDir()}
	require.NoError(t, os.CopyFS(v.dir, os.DirFS("testdata")))
	v.run(t, nil, "spin", "-a", model+".pml")
	source := v.run(t, nil, "gcc", append([]string{"-E"}, gccArgs...)...)
	hash := sha256.Sum256(fmt.Append(nil, runtime.GOARCH, v.run(t, nil, "gcc", "--version"), gccArgs, source))

	cache, err := os.UserCacheDir()
	require.NoError(t, err)
	cache = filepath.Join(cache, "quorumlock", "spin")
	v.executable = filepath.Join(cache, fmt.Sprintf("%s-%.16x", model, hash))
	if _, err := os.Stat(v.executable); err == nil {
		return v
	}
	require.NoError(t, os.MkdirAll(cache, 0o755))
	partial := fmt.Sprint(v.executable, ".", os.Getpid()) // another run must not see half a file
	v.run(t, nil, "gcc", append([]string{"-o", partial}, gccArgs...)...)
	require.NoError(t, os.Rename(partial, v.executable))
	return v
}

// search returns the verifier's report. For the switches, see testdata/switches.h.
func (v verifier) search(t *testing.T, table string, switches ...string) string {
	return v.run(t, append([]string{hugePages, "WITHOUT=", "ONLY="}, switches...), v.executable, "-n", "-m200000", table)
}

func (v verifier) run(t *testing.T, env []string, program string, args ...string) string {
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir, cmd.Env = v.dir, append(os.Environ(), env...)
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
	return string(out)
}
