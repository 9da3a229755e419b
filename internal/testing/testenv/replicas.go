package testenv

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/testing/ports"
)

// Patience bounds what a test waits for. It only tells what is slow from what never comes: where much else runs,
// a test of five replicas may take ten times as long as alone.
const Patience = 2 * time.Minute

// FreeAddresses returns n addresses on loopback, which are the test's own until it ends.
func FreeAddresses(t testing.TB, n int) []string {
	t.Helper()
	return FreeAddressesOn(t, "127.0.0.1", n)
}

// FreeAddressesOn is FreeAddresses on another host.
func FreeAddressesOn(t testing.TB, host string, n int) []string {
	t.Helper()
	addrs, release, err := ports.Claim(host, n)
	require.NoError(t, err)
	t.Cleanup(release)
	return addrs
}

// Logger shows all lines when QUORUMLOCK_TEST_LOG is set, and none otherwise.
func Logger(testing.TB) *slog.Logger {
	if os.Getenv("QUORUMLOCK_TEST_LOG") == "" {
		return slog.New(slog.DiscardHandler)
	}
	return slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug}))
}

// Eventually waits for something that announces itself by no event.
func Eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	late := time.After(Patience)
	for pause := time.Millisecond; !ok(); pause = min(2*pause, 50*time.Millisecond) {
		select {
		case <-time.After(pause):
		case <-late:
			t.Fatalf("%s: waited for %v", what, Patience)
		}
	}
}

// Await polls until check succeeds, and fails the test with its error after the limit.
func Await(t testing.TB, limit time.Duration, check func() error) {
	t.Helper()
	err := check()
	for deadline := time.Now().Add(limit); err != nil && time.Now().Before(deadline); err = check() {
		time.Sleep(100 * time.Millisecond)
	}
	require.NoError(t, err, "after %v", limit)
}

// ProposeAgain proposes cmd until it is in the log for sure.
func ProposeAgain(ctx context.Context, e raft.Engine, cmd string) error {
	for {
		try, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
		err := e.Propose(try, []byte(cmd))
		cancel()
		if err == nil || errors.Is(err, raft.ErrClosed) || ctx.Err() != nil {
			return err
		}
		select {
		case <-time.After(10 * time.Millisecond):
		case <-ctx.Done():
		}
	}
}

// CopyOf copies a replica's directory, which may be in use.
func CopyOf(t testing.TB, dir string) string {
	t.Helper()
	to := filepath.Join(t.TempDir(), "copy")
	require.NoError(t, os.CopyFS(to, os.DirFS(dir)))
	return to
}

// Pardon has a directory forget that its replica was refused: only the peers know it then.
func Pardon(t testing.TB, dir string) {
	t.Helper()
	if err := os.Remove(filepath.Join(dir, "REFUSED.txt")); err != nil {
		require.ErrorIs(t, err, os.ErrNotExist)
	}
}
