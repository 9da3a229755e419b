package election_test

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestDeprecatedOptions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := simtest.New(t, 1, false)
		defer x.Close()
		ctx, n := simtest.Soon(t), x.Node(1)
		var checks, ignored, logged, terms atomic.Int32
		onLog := testenv.NewHook()
		onLog.Set(func() { logged.Add(1) })
		err := election.Run(ctx, n, "lead", func(term context.Context, _ *election.Term) error {
			switch terms.Add(1) {
			case 1:
				return errors.New("retried")
			case 2:
				leader, err := election.LeaderOf(ctx, n, "lead")
				require.NoError(t, err)
				require.Equal(t, "here", leader.Value)
				require.NoError(t, n.Admin().RequestYield(ctx, "lead", quorumlock.Audit{By: "ops", Reason: "drain"}))
				<-term.Done()
				require.ErrorIs(t, context.Cause(term), election.ErrResigned)
				time.Sleep(2 * time.Second)
			}
			return election.ErrStop
		},
			election.WithValue("here"), election.WithRetry(time.Second), election.WithYield(nil),
			election.WithGrace(time.Second), election.OnIgnored(func(*election.Term) { ignored.Add(1) }),
			election.WithHealth(func(context.Context) error { checks.Add(1); return nil }, time.Second),
			election.WithLogger(slog.New(testenv.HookHandler{OnEnabled: testenv.NewHook(), OnHandle: onLog})))
		require.NoError(t, err)
		synctest.Wait()
		require.EqualValues(t, 1, ignored.Load())
		require.Positive(t, checks.Load())
		require.Positive(t, logged.Load())
	})
}
