package app_test

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestFromEnvWarnsOfAnUnexpandedClusterName(t *testing.T) {
	for name, warnings := range map[string]int{
		"app.$(NAMESPACE)": 1, "app.${NAMESPACE:-dev}": 1, "$namespace": 1, "app.%NAMESPACE%": 1, "{{ .Release.Name }}": 1,
		"": 0, "app.production": 0, "prices in US$": 0, "5%-10%": 0, "app (eu)": 0,
	} {
		logged := captureLog(t)
		o, err := fromEnv(vars{"CLUSTER": name})
		require.NoError(t, err)
		require.Equal(t, name, o.Cluster)
		require.Equal(t, warnings, strings.Count(logged.String(), "QUORUMLOCK_CLUSTER contains a variable"), name)
	}
}

func TestOpenWarnsOfAnUnexpandedClusterName(t *testing.T) {
	for name, warnings := range map[string]int{"app.$(NAMESPACE)": 1, "app.production": 0} {
		synctest.Test(t, func(t *testing.T) {
			var log testenv.Lines
			o := quorumlock.Dev()
			o.Cluster = name
			o.Logger = log.Logger()
			require.NoError(t, openInBubble(t, o).Close()) // Close waits for the log
			require.Equal(t, warnings, log.Count("WARN", "Options.Cluster contains a variable", name), log.String())
		})
	}
}

func TestOpenDoesNotRepeatTheWarningsOfFromEnv(t *testing.T) {
	for warning, env := range map[string]vars{
		"not expanded":   {"CLUSTER": "app.$(NAMESPACE)", "MEMBERS": "1=127.0.0.1:7000", "ADDRESS": "127.0.0.1:7000", "LISTEN": "", "DIR": t.TempDir()},
		"cluster of one": {"DEV": "1", "ADDRESS": ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			logged := captureLog(t)
			o, err := fromEnv(env)
			require.NoError(t, err)
			o.Logger = slog.Default()
			node := openInBubble(t, o)
			require.NoError(t, node.Ready(t.Context()))
			synctest.Wait()
			require.NoError(t, node.Close())
			require.Equal(t, 1, strings.Count(logged.String(), warning), logged)
			for line := range strings.Lines(logged.String()) {
				require.Equal(t, 1, strings.Count(line, "logged_by=quorumlock"), line)
			}
		})
	}
}
