package lint

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// releaseCommit matches the commit by which the changelog names a release without a tag.
var releaseCommit = regexp.MustCompile(`\b[0-9a-f]{7,8}\b`)

// A user's page describes main. Contributors need earlier releases too, for the arguments and tests of a rolling upgrade.
func TestUsersPagesNameNoRelease(t *testing.T) {
	changelog, err := os.ReadFile(filepath.Join("..", "..", "..", "CHANGELOG.md"))
	require.NoError(t, err)
	releases := slices.Compact(slices.Sorted(slices.Values(releaseCommit.FindAllString(string(changelog), -1))))
	require.NotEmpty(t, releases)
	for _, p := range documents(t) {
		isForContributors := filepath.Base(filepath.Dir(p)) == "design" || filepath.Base(p) == "TESTING.md"
		if isForContributors {
			continue
		}
		page, err := os.ReadFile(p)
		require.NoError(t, err)
		for _, release := range releases {
			if strings.Contains(string(page), release) {
				t.Errorf("%s names the release %s: move the passage to the changelog", filepath.ToSlash(p), release)
			}
		}
	}
}
