package fast_test

import (
	"context"
	"testing"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/internal/boottime"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// What an acquire and a release of the fast tier cost in the process that owns the slot.
func BenchmarkFast(b *testing.B) {
	s := simtest.NewLog(1, 1)
	o := s.Options(1)
	probe.InstallClock(&o, clock.New(), boottime.Now)
	n := s.Open(b, o)
	defer n.Close()
	ctx := context.Background()
	pair := func() {
		h, err := n.Acquire(ctx, "fast/job")
		if err == nil {
			err = h.Release(ctx)
		}
		if err != nil {
			b.Fatal(err)
		}
	}
	pair()
	b.ReportAllocs()
	for b.Loop() {
		pair()
	}
}
