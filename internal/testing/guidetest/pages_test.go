// Package guidetest keeps the Go snippets of the guides equal to code that is compiled.
package guidetest

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// sources names the files that contain each page's snippets. Paths begin at the root of the repository.
var sources = map[string]string{
	"docs/LOCKS.md":     "internal/testing/guidetest/locks_test.go",
	"docs/ROUTING.md":   "internal/testing/guidetest/routing_test.go",
	"docs/ELECTIONS.md": "internal/testing/guidetest/elections_test.go examples/recipes/payout_test.go",
	"docs/LOCKTEST.md":  "internal/testing/guidetest/locktest_test.go",
	"docs/SERVICE.md":   "examples/ownmain/main.go examples/ownmain/work.go",
	"docs/FENCING.md":   "examples/recipes/fencing_test.go", // that module has a database driver
	"docs/MIGRATING.md": "tests/manifesttest/lease/migration_test.go tests/dbtest/migration_test.go",

	"adapters/asynq/README.md":      "adapters/asynq/example_test.go",
	"adapters/certmagic/README.md":  "adapters/certmagic/example_test.go",
	"adapters/gocron/README.md":     "adapters/gocron/example_test.go",
	"adapters/goose/README.md":      "adapters/goose/example_test.go",
	"adapters/migrate/README.md":    "adapters/migrate/example_test.go",
	"adapters/redistier/README.md":  "adapters/redistier/example_test.go",
	"adapters/robfigcron/README.md": "adapters/robfigcron/example_test.go",
}

var goSnippet = regexp.MustCompile("(?s)```go\n(.*?)```")

// Each snippet is a run of whole lines of its source. A line "..." in a snippet separates two such runs.
func TestPagesShowWhatCompiles(t *testing.T) {
	for page, source := range sources {
		t.Run(page, func(t *testing.T) {
			code := ""
			for file := range strings.FieldsSeq(source) {
				code += normalize(read(t, file))
			}
			snippets := goSnippet.FindAllStringSubmatch(read(t, page), -1)
			require.NotEmpty(t, snippets)
			for _, snippet := range snippets {
				for part := range strings.SplitSeq(snippet[1], "\n...\n") {
					require.True(t, strings.Contains(code, normalize(part)), "%s lacks these lines:\n%s", source, part)
				}
			}
		})
	}
}

func TestPackageCommentOfLocktestShowsWhatRuns(t *testing.T) {
	snippet := regexp.MustCompile(`A lost majority:\n//\n((?://\t.*\n)+)`).FindStringSubmatch(read(t, "locktest/doc.go"))
	require.NotNil(t, snippet)
	for part := range strings.SplitSeq(strings.ReplaceAll(snippet[1], "//\t", ""), "\n...\n") {
		require.Contains(t, normalize(read(t, sources["docs/LOCKTEST.md"])), normalize(part))
	}
}

// normalize drops indentation and blank lines.
func normalize(code string) string {
	var kept []string
	for line := range strings.Lines(code) {
		if line = strings.TrimSpace(line); line != "" {
			kept = append(kept, line)
		}
	}
	return "\n" + strings.Join(kept, "\n") + "\n"
}

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("../../..", path))
	require.NoError(t, err)
	return string(text)
}
