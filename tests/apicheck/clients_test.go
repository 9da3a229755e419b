package apicheck

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestThinClients(t *testing.T) {
	tree := checkout(t)
	for language, names := range map[string]func(*testing.T, string) []string{"python": pythonNames, "node": nodeNames} {
		t.Run(language, func(t *testing.T) {
			client := filepath.Join("clients", language)
			promised := names(t, filepath.Join(tree, client))
			require.Contains(t, promised, "Client.lock")
			lost := without(promised, names(t, filepath.Join(workingTree, client)))
			checkAccepted(t, language+".txt", readManual(t, tree).aboutShownNames(lost))
		})
	}
}

// pythonNames returns the exported classes with their bases, members and parameters.
func pythonNames(t *testing.T, client string) []string {
	err := exec.CommandContext(t.Context(), "python3", "-c", "import sys; sys.exit(sys.version_info < (3, 10))").Run()
	if err != nil && os.Getenv("QUORUMLOCK_TEST_FOREIGN") == "" {
		t.Skip("needs Python 3.10 or later: ", err)
	}
	out := output(t, ".", "python3", "-I", "-B", "testdata/names.py", filepath.Join(client, "src"))
	return strings.Split(strings.TrimSpace(string(out)), "\n")
}

var (
	nodeExport = regexp.MustCompile(`^export (?:class|interface|type|function|const) (\w+)(?: extends (\w+))?`)
	nodeMember = regexp.MustCompile(`^  (?:readonly |static |get )*(\w+)(\?)?[:(<]`)
)

// nodeNames returns the exported types with their bases and members. It reads the declarations, which .ci/clients checks
// against the code.
func nodeNames(t *testing.T, client string) (names []string) {
	text, err := os.ReadFile(filepath.Join(client, "index.d.cts"))
	require.NoError(t, err)
	var export string
	for line := range strings.Lines(string(text)) {
		if m := nodeExport.FindStringSubmatch(line); m != nil {
			export = m[1]
			names = append(names, export)
			if m[2] != "" {
				names = append(names, export+" extends "+m[2])
			}
		} else if m := nodeMember.FindStringSubmatch(line); m != nil {
			names = append(names, export+"."+m[1])
			if m[2] != "" {
				names = append(names, export+" does not require "+m[1])
			}
		}
	}
	return names
}
