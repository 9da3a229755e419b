package app_test

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/app"
)

// setEntry sets an entry as a list of Compose does: the name ends at the first equals sign.
func setEntry(t *testing.T, entry string) {
	name, value, _ := strings.Cut(entry, "=")
	t.Setenv(name, value)
	t.Setenv("QUORUMLOCK_DISCOVER", "app-peers:7000")
}

func TestAWarningOmitsASecretInAnUnknownName(t *testing.T) {
	for _, start := range []string{
		"QUORUMLOCK_SECRET:", "QUORUMLOCK_SECRET: ", "QUORUMLOCK_SECRET ", "QUORUMLOCK_SECRET =", `"QUORUMLOCK_SECRET":"`, "QUORUMLOCK_SECRET_FILE:",
		"QUORUMLOCK_SECRETS:", "QUORUMLOCK_PASSWORD ", "QUORUMLOCK_SECRET", "QUORUMLOCK_KEY",
	} {
		for _, value := range []string{oldSecret, oldSecret[1:], oldSecret + "," + oldSecret} {
			t.Run(start, func(t *testing.T) {
				setEntry(t, start+value)
				log := captureLog(t)
				_, err := app.FromEnv(os.Getenv)
				require.NoError(t, err)
				require.Regexp(t, `unknown and ignored: .*(not shown|QUORUMLOCK_SECRET )`, log.String())
				require.NotContains(t, log.String(), oldSecret[2:10])
			})
		}
	}
}
