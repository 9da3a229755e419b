package guidetest

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// sendsError matches a line that puts an error into a response of HTTP or gRPC.
var sendsError = regexp.MustCompile(`(http\.Error\(|status\.Errorf?\(|(Fprint\w*|WriteString)\(r?w,|\br?w\.Write\().*(\.Error\(\)|, err\))`)

// People copy the examples, and an error can name a holder, an address or the application's data.
func TestNothingToCopySendsAnErrorToItsCaller(t *testing.T) {
	checked := 0
	require.NoError(t, fs.WalkDir(os.DirFS("../../.."), ".", func(file string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() && (entry.Name() == ".git" || entry.Name() == "node_modules") {
			return fs.SkipDir
		}
		isGo := path.Ext(file) == ".go"
		if entry.IsDir() || !isGo && path.Ext(file) != ".md" {
			return nil
		}
		isExample := !isGo || strings.HasPrefix(file, "examples/") || strings.HasPrefix(entry.Name(), "example")
		for line := range strings.Lines(read(t, file)) {
			isComment := strings.HasPrefix(strings.TrimSpace(line), "//")
			if (isExample || isComment) && sendsError.MatchString(line) {
				t.Errorf("%s: send a fixed text, and log the error: %s", file, strings.TrimSpace(line))
			}
		}
		checked++
		return nil
	}))
	require.Greater(t, checked, len(sources))
}
