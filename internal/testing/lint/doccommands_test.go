package lint

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var shellComment = regexp.MustCompile(`\s#(\s|$)`)

// commentedCommands returns the lines with a comment in a page's indented blocks and sh blocks.
func commentedCommands(page string) (lines []string) {
	indented := fenced.ReplaceAllStringFunc(page, func(block string) string {
		if !strings.HasPrefix(strings.TrimSpace(block), "```sh\n") {
			return ""
		}
		return strings.ReplaceAll(block, "\n", "\n    ")
	})
	for line := range strings.Lines(indented) {
		if strings.HasPrefix(line, "    ") && shellComment.MatchString(line) {
			lines = append(lines, strings.TrimSpace(line))
		}
	}
	return lines
}

// An interactive zsh has no comments by default, and passes their words as arguments.
func TestCommandsCanBePasted(t *testing.T) {
	for _, p := range documents(t) {
		page, err := os.ReadFile(p)
		require.NoError(t, err)
		require.Empty(t, commentedCommands(string(page)), "%s: move the comment into the text", filepath.ToSlash(p))
	}
}

func TestCommandsCanBePastedBites(t *testing.T) {
	require.Empty(t, commentedCommands("# A title\n\n    open url#anchor\n\n```python\nif x:\n    y()  # why\n```\n"))
	require.Equal(t, []string{"make # slow", "# first"}, commentedCommands("    make # slow\n\n```sh\n# first\nmake\n```\n"))
}
