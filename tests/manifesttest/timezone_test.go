package manifesttest

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// An image FROM scratch has no time zone files, so a schedule with CRON_TZ parses only if the program embeds them.
func TestScratchImagesEmbedTimeZones(t *testing.T) {
	files := os.DirFS(repository)
	goBuild := regexp.MustCompile(`(?m)^\s*RUN .*go build.*`)
	images := 0
	check := func(name string, _ fs.DirEntry, err error) error {
		mayDefineImage := path.Base(name) == "Dockerfile" || path.Ext(name) == ".md" || path.Ext(name) == ".yaml"
		if err != nil || !mayDefineImage {
			return err
		}
		text, err := fs.ReadFile(files, name)
		if err != nil || !strings.Contains(string(text), "FROM scratch\n") {
			return err
		}
		for _, command := range goBuild.FindAllString(string(text), -1) {
			assert.Contains(t, command, "-tags timetzdata", name)
			images++
		}
		return nil
	}
	for _, root := range []string{"README.md", "docs", "examples"} {
		require.NoError(t, fs.WalkDir(files, root, check))
	}
	require.GreaterOrEqual(t, images, 4, "the tutorial, the Kubernetes example and two Compose files")
}
