package rules

import (
	"os"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestZeroVerdictPermitsNothing(t *testing.T) {
	require.False(t, Verdict{}.Permits())
}

func TestReasonInSnakeCaseIsARuleOfAModel(t *testing.T) {
	read := func(file string) string {
		content, err := os.ReadFile(file)
		require.NoError(t, err)
		return string(content)
	}
	var models string
	for _, name := range []string{"founding", "resumption", "dropping"} {
		models += read("../../testing/spin/testdata/" + name + ".pml")
	}
	reasons := regexp.MustCompile(`Reason += "(\w+)"`).FindAllStringSubmatch(read("verdict.go"), -1)
	require.NotEmpty(t, reasons)
	for _, reason := range reasons {
		require.Regexp(t, `(?m)^bool `+reason[1]+`;`, models)
	}
}
