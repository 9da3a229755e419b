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

// namedByReleases has the pages under docs/ that the messages and comments of a release name, each with the headings that
// they name. Users of that release follow those links to main. Add the links of each new release.
var namedByReleases = map[string]string{
	"ARCHITECTURE.md": "",
	"CLI.md":          "",
	"CLIENTS.md":      "passwords-and-tokens resume-a-client which-cluster-a-client-belongs-to proxies-and-load-balancers the-lock-service",
	"DISCOVERY.md":    "join restarts the-discovery-list",
	"FIRST-HOUR.md":   "",
	"KUBERNETES.md":   "",
	"LOCKS.md":        "linger",
	"MESHES.md":       "",
	"MONITORING.md":   "",
	"OPERATIONS.md":   "in-an-outage a-lost-disk backup-and-restore grow-or-shrink hostnames-that-change move restore-after-losing-quorum tls upgrade",
	"PERFORMANCE.md":  "",
	"REFERENCE.md":    "exceptions-to-the-guarantees manual-membership",
	"SECURITY.md":     "remote-clients",
	"SERVICE.md":      "",
	"SIZING.md":       "fsync",
	"STATEFULSET.md":  "",
}

func TestReleasedCodeFindsItsHeadings(t *testing.T) {
	for name, headings := range namedByReleases {
		page, err := os.ReadFile(filepath.Join("..", "..", "..", "docs", name))
		require.NoError(t, err)
		for anchor := range strings.FieldsSeq(headings) {
			require.Contains(t, anchors(string(page)), anchor, "docs/%s must keep the heading, if only with a link", name)
		}
	}
}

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
