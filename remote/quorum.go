package remote

import (
	"context"
	"errors"

	"connectrpc.com/connect"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/remote/quorumlockv1"
)

// A quorumInterceptor fails the calls and streams of the lock service (the RPC API for clients in other languages) with
// UNAVAILABLE as soon as the replica knows that it has lost quorum. This leaves callers time to try another replica.
type quorumInterceptor struct{ node *quorumlock.Node }

func (q quorumInterceptor) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, r connect.AnyRequest) (resp connect.AnyResponse, err error) {
		err = q.callWithQuorum(ctx, func(quorumCtx context.Context) (err error) {
			// ClaimTick, which claims one run (tick) of a scheduled job, is not canceled. Once in the log, it may take
			// effect even if the call fails, and a retry would then report the tick as already claimed, so the job
			// would not run.
			if _, isClaimTick := r.Any().(*quorumlockv1.ClaimTickRequest); !isClaimTick {
				ctx = quorumCtx
			}
			resp, err = next(ctx, r)
			return err
		})
		return resp, err
	}
}

func (q quorumInterceptor) WrapStreamingHandler(next connect.StreamingHandlerFunc) connect.StreamingHandlerFunc {
	return func(ctx context.Context, conn connect.StreamingHandlerConn) error {
		return q.callWithQuorum(ctx, func(ctx context.Context) error { return next(ctx, conn) })
	}
}

func (quorumInterceptor) WrapStreamingClient(next connect.StreamingClientFunc) connect.StreamingClientFunc {
	return next
}

// callWithQuorum runs call unless quorum is already lost, and cancels it if quorum is lost meanwhile. A call that
// succeeds anyway keeps its result.
func (q quorumInterceptor) callWithQuorum(ctx context.Context, call func(context.Context) error) error {
	ctx, cancel := door.Core(q.node).WithQuorum(ctx)
	defer cancel()
	err := context.Cause(ctx)
	if !errors.Is(err, quorumlock.ErrNoQuorum) {
		err = call(ctx)
	}
	if cause := context.Cause(ctx); err != nil && errors.Is(cause, quorumlock.ErrNoQuorum) {
		return toConnectError(cause)
	}
	return err
}
