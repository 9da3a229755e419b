package app

import (
	"context"
	"errors"
	"net/http"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
)

// A status is the pair of HTTP and gRPC codes with which a server reports an error.
type status struct {
	http int
	grpc uint32
}

// The gRPC codes are those of google.golang.org/grpc/codes. The HTTP mapping follows google/rpc/code.proto.
var (
	ok               = status{http.StatusOK, 0}
	canceled         = status{499, 1}
	unknown          = status{http.StatusInternalServerError, 2}
	invalid          = status{http.StatusBadRequest, 3}
	deadlineExceeded = status{http.StatusGatewayTimeout, 4}
	exhausted        = status{http.StatusTooManyRequests, 8}
	aborted          = status{http.StatusConflict, 10}
	unavailable      = status{http.StatusServiceUnavailable, 14}
)

// errorStatuses maps errors to statuses in order of precedence, since an error often matches several entries. For
// example, ErrHeld says more than the deadline that ended the wait for the lock.
var errorStatuses = []struct {
	err error
	status
}{
	{fencing.ErrStale, aborted},
	{quorumlock.ErrLost, aborted},
	{quorumlock.ErrHeld, aborted},
	{quorumlock.ErrQuota, exhausted},
	{quorumlock.ErrBusy, exhausted},
	{quorumlock.ErrQueueFull, exhausted},
	{quorumlock.ErrInvalid, invalid},
	{quorumlock.ErrNoQuorum, unavailable},
	{quorumlock.ErrClosed, unavailable},
	{quorumlock.ErrRemoved, unavailable},
	{quorumlock.ErrSessionExpired, unavailable},
	{quorumlock.ErrSessionClosed, unavailable},
	{context.DeadlineExceeded, deadlineExceeded},
	{context.Canceled, canceled},
}

// HTTPStatus returns the HTTP status for a request that failed with err:
//
//   - 400 for an invalid argument, such as a lock name that is too long;
//   - 409 if another holder has the lock, or took it over during the work;
//   - 429 if a quota is exceeded, a wait queue is full or this process is overloaded;
//   - 503 without a quorum, or while this process shuts down;
//   - 504 if the deadline passed, and 499 if the client canceled the request;
//   - 500 for any other error, and 200 for nil.
//
// After 409, 503 and 504, the client may retry if the work is idempotent or the application's database records what was
// already done.
//
// Log err, and send the client a fixed text such as http.StatusText. The text of err can name the holder and addresses.
func HTTPStatus(err error) int { return statusFor(err).http }

// GRPCCode is like HTTPStatus, but returns a gRPC code: INVALID_ARGUMENT, ABORTED, RESOURCE_EXHAUSTED, UNAVAILABLE,
// DEADLINE_EXCEEDED, CANCELLED, UNKNOWN or OK. The code is a plain number, so that this package does not link gRPC. Use
// it as in status.Error(codes.Code(app.GRPCCode(err)), "the payment failed").
func GRPCCode(err error) uint32 { return statusFor(err).grpc }

func statusFor(err error) status {
	if err == nil {
		return ok
	}
	for _, a := range errorStatuses {
		if errors.Is(err, a.err) {
			return a.status
		}
	}
	return unknown
}
