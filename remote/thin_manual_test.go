package remote

import (
	"bytes"
	"context"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// installedVar names a directory with the built clients in venv and node_modules, to be tested in place of the sources.
const installedVar = "QUORUMLOCK_TEST_INSTALLED"

var thinClients = []struct {
	fence   string
	command func(ctx context.Context, t *testing.T, program string) *exec.Cmd
}{{"python", manualPython}, {"js", manualNode}}

func needsThinClients(t *testing.T) {
	if os.Getenv(foreignVar) == "" && os.Getenv(installedVar) == "" {
		t.Skipf("set %s=1 to run Python and Node", foreignVar)
	}
}

// The programs under "Python and Node" in docs/CLIENTS.md are short, and do what they say.
func TestThinClientsInTheManual(t *testing.T) {
	needsThinClients(t)
	c := newCluster(t)
	var last uint64
	for _, language := range thinClients {
		t.Run(language.fence, func(t *testing.T) {
			program := manualProgram(t, language.fence)
			require.LessOrEqual(t, strings.Count(program, "\n"), 10, "lines of\n%s", program)
			name := regexp.MustCompile(`\.lock\("([^"]+)"`).FindStringSubmatch(program)
			require.NotNil(t, name, "no lock in\n%s", program)
			program = strings.NewReplacer("timeout=5)", "timeout=120)", "timeout: 5000 ", "timeout: 120000 ").Replace(program) // for a busy machine

			ctx, cancel := context.WithTimeout(t.Context(), testenv.Patience)
			defer cancel()
			cmd := language.command(ctx, t, withAddresses(t, program, c.urls()))
			var stdout, stderr bytes.Buffer
			cmd.Stdout, cmd.Stderr = &stdout, &stderr
			require.NoError(t, cmd.Run(), "it must exit by itself\n%s%s", &stdout, &stderr)
			paid := regexp.MustCompile(`(?m)^paid with token (\d+)\r?$`).FindAllStringSubmatch(stdout.String(), -1)
			require.Len(t, paid, 1, "%s%s", &stdout, &stderr)
			token, err := strconv.ParseUint(paid[0][1], 10, 64)
			require.NoError(t, err)
			require.Greater(t, token, last)

			hold, err := c.nodes[1].TryAcquire(ctx, name[1])
			require.NoError(t, err, "the lock must be free")
			last = uint64(hold.Token())
			require.NoError(t, hold.Release(ctx))
			require.Greater(t, last, token)
		})
	}
}

// Without credentials, a program behind a proxy fails at its first request, and shows the remedy.
func TestThinClientsShowWhyTheyAreRefused(t *testing.T) {
	needsThinClients(t)
	handler := NewHandler(testcluster.Single(t, quorumlock.Options{}), HandlerOptions{})
	for _, language := range thinClients {
		t.Run(language.fence, func(t *testing.T) {
			var requests atomic.Int64
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				requests.Add(1)
				r.Header.Set("X-Forwarded-For", "192.0.2.1")
				handler.ServeHTTP(w, r)
			}))
			defer server.Close()
			program := withAddresses(t, manualProgram(t, language.fence), []string{server.URL, server.URL, server.URL})
			ctx, cancel := context.WithTimeout(t.Context(), testenv.Patience)
			defer cancel()
			out, err := language.command(ctx, t, program).CombinedOutput()
			require.Error(t, err, "%s", out)
			require.Contains(t, string(out), "DeniedError")
			require.Contains(t, string(out), errUnknownCaller.Error())
			require.EqualValues(t, 1, requests.Load())
		})
	}
}

// manualProgram returns the only block of a language in the section.
func manualProgram(t *testing.T, fence string) string {
	page, err := os.ReadFile("../docs/CLIENTS.md")
	require.NoError(t, err)
	_, section, found := strings.Cut(string(page), "\n## Python and Node\n")
	require.True(t, found, "the section is missing")
	section, _, _ = strings.Cut(section, "\n## ")
	blocks := regexp.MustCompile("(?s)\n```"+fence+"\n(.*?)```").FindAllStringSubmatch(section, -1)
	require.Len(t, blocks, 1)
	return blocks[0][1]
}

// withAddresses points a program at the replicas, and fails if it could still reach for another host.
func withAddresses(t *testing.T, program string, urls []string) string {
	for i, url := range urls {
		program = strings.ReplaceAll(program, "http://10.0.0."+strconv.Itoa(i+1)+":7100", url)
	}
	require.NotContains(t, program, "10.0.0.")
	used := regexp.MustCompile(`https?://[^\s"']*`).FindAllString(program, -1)
	require.NotEmpty(t, used, program)
	require.Empty(t, slices.DeleteFunc(used, func(url string) bool { return slices.Contains(urls, url) }), "not of this cluster")
	return program
}

func manualPython(ctx context.Context, t *testing.T, program string) *exec.Cmd {
	script := filepath.Join(t.TempDir(), "pay.py")
	require.NoError(t, os.WriteFile(script, []byte(program), 0o600))
	if installed := os.Getenv(installedVar); installed != "" {
		return exec.CommandContext(ctx, filepath.Join(installed, "venv", "bin", "python"), "-I", script) // -I ignores PYTHONPATH
	}
	sources, err := filepath.Abs("../clients/python/src")
	require.NoError(t, err)
	cmd := exec.CommandContext(ctx, "python3", "-B", script)
	cmd.Env = append(os.Environ(), "PYTHONPATH="+sources)
	return cmd
}

func manualNode(ctx context.Context, t *testing.T, program string) *exec.Cmd {
	module := "../clients/node"
	if installed := os.Getenv(installedVar); installed != "" {
		module = filepath.Join(installed, "node_modules", "quorumlock")
	}
	module, err := filepath.Abs(module)
	require.NoError(t, err)
	dir := t.TempDir()
	require.NoError(t, os.Mkdir(filepath.Join(dir, "node_modules"), 0o700))
	require.NoError(t, os.Symlink(module, filepath.Join(dir, "node_modules", "quorumlock")))
	script := filepath.Join(dir, "pay.mjs")
	require.NoError(t, os.WriteFile(script, []byte(program), 0o600))
	return exec.CommandContext(ctx, "node", script)
}
