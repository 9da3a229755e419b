package quorumlock

import (
	"context"
	"fmt"
	"testing"
	"time"
)

// What a pair costs that never sees the log.
func BenchmarkLinger(b *testing.B) {
	s := newSim(1, 1)
	n := s.open(b, s.options(1))
	defer n.Close()
	eventually(b, "the level rises", func() bool { return n.Status().Level >= XLingerLevel })
	opts := []AcquireOption{Linger(time.Hour)}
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
