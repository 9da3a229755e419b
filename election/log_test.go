package election_test

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

func TestErrorOfASingletonIsLoggedWithoutTheOption(t *testing.T) {
	for _, nodeHasLogger := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			var output cronJob
			log := slog.New(slog.NewTextHandler(&output, nil))
			config := locktest.Config{Instances: 1, Options: func(o *quorumlock.Options) { o.Logger = log }}
			if !nodeHasLogger {
				config.Options = func(o *quorumlock.Options) { o.Logger = nil }
				defer slog.SetDefault(slog.Default())
				slog.SetDefault(log)
			}
			n := locktest.New(t, config).Node(1)
			err := election.Run(testenv.Within(t, 5*time.Second), n, "exporter", func(context.Context, *election.Term) error { return errDown })
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.Regexp(t, "ERROR.*election=exporter.*the database is down", output.logged())
			require.Equal(t, nodeHasLogger, strings.Contains(output.logged(), "term began"))
		})
	}
}
