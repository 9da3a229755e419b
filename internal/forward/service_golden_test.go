package forward

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/queue"
)

// The golden files have every key, operation and error name that the release in their name sends. They are never
// regenerated.

func TestGoldenServiceRequests(t *testing.T) {
	testenv.RequireReleasedJSON(t, "testdata/service-requests-21f55865.json", []ServiceRequest{
		{Op: OpOpen, Owner: "owner", TTL: 1, CallerName: []byte{0xff}, CallerHost: "host", MaxClients: 2, Quotas: []locktype.Quota{{Holds: 3}}},
		{Op: OpOpenNumbered},
		{Op: "keep_alive", Session: "session", Age: 4},
		{Op: OpRenew},
		{Op: OpClose},
		{Op: OpAcquire, Wait: 5, Mode: queue.Shared, Permits: 6, Limit: 7, MaxQueue: 8, Delay: 9, Value: "value"},
		{Op: OpRelease, Claim: link.Claim{Name: "lock", Number: 10}, Token: 1<<60 + 1},
	})
}

func TestGoldenServiceResponses(t *testing.T) {
	failure := &wireError{
		Text: "text",
		Matches: []string{
			"no_quorum", "busy", "quota", "queue_full", "held", "not_held", "claim_ended", "mode", "permits",
			"session_expired", "session_closed", "invalid", "format",
		},
		Held:  &locktype.HeldError{Name: "lock", Mode: queue.Shared, Holders: []locktype.Holder{{Owner: "owner", Mode: queue.Shared}}},
		Quota: &locktype.QuotaError{Bound: locktype.QuotaHolds},
	}
	testenv.RequireReleasedJSON(t, "testdata/service-responses-21f55865.json", []ServiceResponse{
		{Session: "session", Lease: 1, Lost: []link.Claim{{Name: "lock", Number: 2}}},
		{Grant: link.Grant{Token: 1<<60 + 1, Slots: []int{3}, Lease: 4, Waiting: true}},
		{Error: failure},
	})
	require.Equal(t, []error{
		failure.Held, failure.Quota,
		errs.ErrNoQuorum, errs.ErrBusy, errs.ErrQuota, errs.ErrQueueFull, errs.ErrHeld, errs.ErrNotHeld, link.ErrClaimEnded,
		errs.ErrMode, errs.ErrPermits, errs.ErrSessionExpired, errs.ErrSessionClosed, errs.ErrInvalid, errs.ErrFormat,
	}, failure.Unwrap())
}
