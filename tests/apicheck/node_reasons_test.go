package apicheck

import (
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
)

// The Node client decodes the details of errors without generated code, so its table must follow lock.proto.
func TestNodeKnowsEveryReason(t *testing.T) {
	proto, err := os.ReadFile(filepath.Join(workingTree, "remote/proto/quorumlock/v1/lock.proto"))
	require.NoError(t, err)
	want := map[string]string{}
	for _, m := range regexp.MustCompile(`(?m)^\s*REASON_(\w+) = (\d+);`).FindAllSubmatch(proto, -1) {
		want[string(m[2])] = string(m[1])
	}
	want["0"] = "" // REASON_UNSPECIFIED

	source, err := os.ReadFile(filepath.Join(workingTree, "clients/node/src/detail.cjs"))
	require.NoError(t, err)
	table := regexp.MustCompile(`(?s)const REASONS = \[.*?\]`).Find(source)
	got := map[string]string{}
	for number, m := range regexp.MustCompile(`"(\w*)"`).FindAllSubmatch(table, -1) {
		got[strconv.Itoa(number)] = string(m[1])
	}
	require.Equal(t, want, got)
}
