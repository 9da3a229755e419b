package session_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// What a pair costs that never sees the log.
func BenchmarkLinger(b *testing.B) {
	s := simtest.NewLog(1, 1)
	n := s.Open(b, s.Options(1))
	defer n.Close()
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
