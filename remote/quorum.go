package remote

import (
	"context"
	"errors"

	"connectrpc.com/connect"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/remote/quorumlockv1"
)

// needQuorum is an interceptor that fails calls and streams with UNAVAILABLE as soon as the replica knows that it has no
// quorum. Their callers still have the time to ask another one then.
type needQuorum struct{ node *quorumlock.Node }

func (q needQuorum) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, r connect.AnyRequest) (answer connect.AnyResponse, err error) {
		err = q.serve(ctx, func(withQuorum context.Context) (err error) {
			// A claim that is in the log may take effect whatever becomes of the call, and no repeat would be told to run the job.
			if _, tick := r.Any().(*quorumlockv1.ClaimTickRequest); !tick {
				ctx = withQuorum
			}
			answer, err = next(ctx, r)
			return err
		})
		return answer, err
	}
}

func (q needQuorum) WrapStreamingHandler(next connect.StreamingHandlerFunc) connect.StreamingHandlerFunc {
	return func(ctx context.Context, conn connect.StreamingHandlerConn) error {
		return q.serve(ctx, func(ctx context.Context) error { return next(ctx, conn) })
	}
}

func (needQuorum) WrapStreamingClient(next connect.StreamingClientFunc) connect.StreamingClientFunc {
	return next
}

// serve makes a call unless the quorum is lost, and cancels it when that happens. A call that succeeds even so keeps its answer.
func (q needQuorum) serve(ctx context.Context, call func(context.Context) error) error {
	ctx, cancel := link.WithQuorum(ctx, q.node)
	defer cancel()
	err := context.Cause(ctx)
	if !errors.Is(err, quorumlock.ErrNoQuorum) {
		err = call(ctx)
	}
	if cause := context.Cause(ctx); err != nil && errors.Is(cause, quorumlock.ErrNoQuorum) {
		return failure(cause)
	}
	return err
}
