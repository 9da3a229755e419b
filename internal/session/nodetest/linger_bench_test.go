package session_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// What a pair costs that never sees the log.
func BenchmarkLinger(b *testing.B) {
	s := simtest.NewLog(1, 1)
	n := s.Open(b, s.Options(1))
	defer n.Close()
	testenv.Eventually(b, "the level rises", func() bool { return n.Status().Level >= session.LevelForLockCache })
	opts := []quorumlock.AcquireOption{quorumlock.Linger(time.Hour)}
	names := make([]string, 64)
	for i := range names {
		names[i] = fmt.Sprint("job ", i)
	}
	ctx := context.Background()
	b.ReportAllocs()
	i := 0
	for b.Loop() {
		i++
		h, err := n.Acquire(ctx, names[i%len(names)], opts...)
		if err == nil {
			err = h.Release(ctx)
		}
		if err != nil {
			b.Fatal(err)
		}
	}
}
