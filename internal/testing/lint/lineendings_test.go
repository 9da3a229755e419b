package lint

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Git for Windows sets core.autocrlf, which would break scripts and golden files. The test uses a repository of its own,
// so that it also works in a source archive.
func TestCheckoutKeepsLineEndings(t *testing.T) {
	if _, err := exec.LookPath("git"); err != nil {
		t.Skip("git is not installed")
	}
	attributes, err := os.ReadFile(filepath.Join("..", "..", "..", ".gitattributes"))
	require.NoError(t, err)
	files := map[string]string{
		".gitattributes": string(attributes),
		"script":         "a\nb\n",
		"page.md":        "a\nb\n",
		"golden.json":    "a\nb\n",
		"schema.binpb":   "a\r\nb\n",
		"snapshot":       "\x00a\r\nb\n",
	}
	dir := t.TempDir()
	for name, content := range files {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600))
	}

	git := func(args ...string) {
		cmd := exec.Command("git", append([]string{"-C", dir, "-c", "core.autocrlf=true"}, args...)...)
		// In a Git hook, these variables would point at the project's repository.
		cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "GIT_") })
		output, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s", output)
	}
	git("init")
	git("add", "--force", ".")
	git("checkout-index", "--all", "--prefix=checkout/")

	for name, want := range files {
		got, err := os.ReadFile(filepath.Join(dir, "checkout", name))
		require.NoError(t, err)
		require.Equal(t, want, string(got), name)
	}
}
