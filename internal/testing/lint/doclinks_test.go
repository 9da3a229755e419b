package lint

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var (
	link     = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	heading  = regexp.MustCompile(`(?m)^#+ (.+?)\s*$`)
	unslug   = regexp.MustCompile(`[^\p{L}\p{N}_ -]`)
	external = regexp.MustCompile(`^[a-z]+:`)
)

// anchors are what a link can name within a page, as GitHub makes them from its headings.
func anchors(page string) map[string]bool {
	all := make(map[string]bool)
	for _, m := range heading.FindAllStringSubmatch(fenced.ReplaceAllString(page, ""), -1) {
		all[strings.ReplaceAll(unslug.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-")] = true
	}
	return all
}

// astray returns the links of a page that lead nowhere. read returns what is at a path
// relative to the page, and false if nothing is.
func astray(page string, read func(path string) (string, bool)) (wrong []string) {
	for _, m := range link.FindAllStringSubmatch(inCode.ReplaceAllString(fenced.ReplaceAllString(page, ""), ""), -1) {
		if external.MatchString(m[1]) {
			continue
		}
		path, anchor, _ := strings.Cut(m[1], "#")
		target, ok := page, true
		if path != "" {
			target, ok = read(path)
		}
		if !ok || anchor != "" && !anchors(target)[anchor] {
			wrong = append(wrong, m[1])
		}
	}
	return wrong
}

func TestDocumentsLinkToWhatIsThere(t *testing.T) {
	for _, p := range documents(t) {
		page, err := os.ReadFile(p)
		require.NoError(t, err)
		for _, to := range astray(string(page), func(path string) (string, bool) {
			path = filepath.Join(filepath.Dir(p), path)
			if _, err := os.Stat(path); err != nil {
				return "", false
			}
			target, _ := os.ReadFile(path) // of a directory there is nothing to read
			return string(target), true
		}) {
			t.Errorf("%s: the link %s leads nowhere", filepath.ToSlash(p), to)
		}
	}
}

func TestDocumentsLinkToWhatIsThereBites(t *testing.T) {
	read := func(path string) (string, bool) { return "# A title: here\n", path == "there.md" }
	require.Empty(t, astray("# Own\n[a](#own) [b](there.md) [c](there.md#a-title-here) [d](https://example.com/x#y)\n```\n[e](gone.md)\n```\n", read))
	require.Equal(t, []string{"#gone", "gone.md", "there.md#gone"}, astray("[a](#gone) [b](gone.md) [c](there.md#gone)", read))
}
