package fast_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// An owner that is cut off grants until its tokens are used up, and cannot reserve more.
func TestCallsAtACutOffOwnerKeepTheirDeadlines(t *testing.T) {
	simtest.RunService(t, 1, func(s *simtest.Service) {
		const name, deadline = "fast/job", 200 * time.Millisecond
		require.NoError(s.T, s.Hold(name).Release(s.Ctx))
		_, id := s.Bystander(name)
		lock := func() error {
			ctx, cancel := context.WithTimeout(s.Ctx, deadline)
			defer cancel()
			h, err := s.Nodes[id].Acquire(ctx, name)
			if err != nil {
				return err
			}
			return h.Release(ctx)
		}
		require.NoError(s.T, lock())
		s.Cut(id)
		for range 2 * limits.MaxTokenBlock {
			began := time.Now()
			err := lock()
			if took := time.Since(began); took > deadline {
				s.T.Fatalf("a call with a deadline of %v took %v: %v", deadline, took, err)
			}
			if err != nil {
				require.ErrorIs(s.T, err, context.DeadlineExceeded)
				return
			}
		}
		s.T.Fatal("the owner never ran out of tokens")
	})
}
