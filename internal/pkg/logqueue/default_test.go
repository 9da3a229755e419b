package logqueue

import (
	"bytes"
	"log"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestDefaultPassesWarningsToTheCurrentDefault(t *testing.T) {
	logger := Default().With("lock", "a")
	defer log.SetOutput(log.Writer()) // SetDefault redirects package log too
	defer slog.SetDefault(slog.Default())
	var lines bytes.Buffer
	slog.SetDefault(slog.New(slog.NewTextHandler(&lines, nil)))

	logger.Info("all is well")
	logger.Warn("lock lost")
	Flush(logger, time.Minute)
	require.Regexp(t, `^time=\S+ level=WARN msg="lock lost" lock=a logged_by=quorumlock\n$`, lines.String())
}
