package forward

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// The golden files have every key that the release in their name sends. They are never regenerated.

func TestGoldenCallResult(t *testing.T) {
	result := wireError{Text: "text", Matches: []string{
		"not_held", "invalid", "busy", "no_quorum", "format", "transfer", "not_member", "last_voter", "majority", "unfinished", "backup",
	}}
	testenv.RequireReleasedJSON(t, "testdata/call-result-6691710f.json", result)
	require.Equal(t, []error{
		errs.ErrNotHeld, errs.ErrInvalid, errs.ErrBusy, errs.ErrNoQuorum, errs.ErrFormat, errs.ErrTransfer, errs.ErrNotMember,
		errs.ErrLastVoter, errs.ErrMajority, errs.ErrUnfinished, errs.ErrBackup,
	}, result.Unwrap())
	require.Equal(t, []byte{'o', 'r'}, []byte{frameOutput, frameResult})
}
