package apicheck

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// A manual is what a release shows its users.
type manual struct {
	pages map[string]string // by path
	// names has each word of the pages' code. It does not say which type has a member, so it errs on the side of a promise.
	names   map[string]bool
	keys    map[string]bool // of JSON
	metrics map[string]bool
}

var (
	notForUsers = regexp.MustCompile(`^(CHANGELOG|CONTRIBUTING|docs/(ARCHITECTURE|TESTING|design/.*)|bench/.*)\.md$`)
	code        = regexp.MustCompile("(?s)```.*?```|`[^`\n]+`")
	word        = regexp.MustCompile(`(\w+)`)
	jsonKey     = regexp.MustCompile(`"(\w+)":`)
	metricName  = regexp.MustCompile(`\b(quorumlock_\w+?)(?:_bucket|_sum|_count)?\b`)
)

func readManual(t *testing.T, tree string) manual {
	files := os.DirFS(tree)
	read := func(name string) string {
		text, err := fs.ReadFile(files, name)
		require.NoError(t, err)
		return string(text)
	}
	pages := make(map[string]string)
	var shown strings.Builder
	require.NoError(t, fs.WalkDir(files, ".", func(name string, _ fs.DirEntry, err error) error {
		if path.Ext(name) == ".md" && !notForUsers.MatchString(name) {
			pages[name] = read(name)
			shown.WriteString(strings.Join(code.FindAllString(pages[name], -1), "\n"))
		}
		return err
	}))
	return manual{
		pages:   pages,
		names:   findAll(word, shown.String()),
		keys:    findAll(jsonKey, shown.String()+read("docs/schema.json")),
		metrics: findAll(metricName, shown.String()+read("metrics/alerts.yaml")+read("metrics/grafana.json")),
	}
}

// findAll returns the first group of each match.
func findAll(pattern *regexp.Regexp, text string) map[string]bool {
	found := make(map[string]bool)
	for _, match := range pattern.FindAllStringSubmatch(text, -1) {
		found[match[1]] = true
	}
	return found
}

// aboutShownNames returns the lines that begin with a name that the manual shows, such as "quorumlock.Node.Do: removed".
func (m manual) aboutShownNames(lines []string) []string {
	return slices.DeleteFunc(slices.Clone(lines), func(line string) bool {
		qualified := strings.TrimRight(strings.Fields(line)[0], ":,")
		qualified = strings.TrimSuffix(qualified, ".__init__") // Python's pages call the class
		return !m.names[qualified[strings.LastIndexAny(qualified, "./")+1:]]
	})
}

// jsonPath matches the end of a fact about a value in JSON.
var jsonPath = regexp.MustCompile(`: (\S*) is \S+$`)

// shownFacts leaves out the facts of a probe that are about a JSON key or a metric that the manual does not show.
func (m manual) shownFacts(facts []string) []string {
	return slices.DeleteFunc(slices.Clone(facts), func(fact string) bool {
		if metric := metricName.FindStringSubmatch(fact); metric != nil {
			return !m.metrics[metric[1]]
		}
		keys := jsonPath.FindStringSubmatch(fact)
		return keys != nil && slices.ContainsFunc(word.FindAllString(keys[1], -1), func(key string) bool {
			isID := key[0] >= '0' && key[0] <= '9' // in a map of replicas
			return !m.keys[key] && !isID
		})
	})
}

func TestOnlyWhatTheManualShowsCounts(t *testing.T) {
	m := readManual(t, checkout(t))
	shown := []string{"quorumlock.Node.Do: removed", "election.Cron: changed from a to b", "remote/regions: package removed", "Client.__init__ takes ttl by keyword"}
	hidden := []string{"quorumlock.WithTTL: removed", "quorumlock.BackupDirectory: removed"} // only a design page has the second
	require.Equal(t, shown, m.aboutShownNames(slices.Concat(shown, hidden)))

	shown = []string{
		"quorumlock status -url: takes a value: true", "quorumlock inspect -json replica: .initialMembers.1 is string",
		"metric quorumlock_holds gauge", `series quorumlock_log_sync_seconds_bucket{le="1"}`,
	}
	hidden = []string{"quorumlock inspect -json replica: .Founders.1 is string", "metric quorumlock_claims gauge"}
	require.Equal(t, shown, m.shownFacts(slices.Concat(shown, hidden)))
}
