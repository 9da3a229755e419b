package replica

import "github.com/quorumlock/quorumlock/internal/pkg/errs"

// These errors are shared with the root package, which documents when each is returned.
var (
	ErrDirectory = errs.ErrDirectory
	ErrWiped     = errs.ErrWiped
	ErrMembers   = errs.ErrMembers
	ErrMember    = errs.ErrMember
	ErrGroups    = errs.ErrGroups
	ErrOptions   = errs.ErrOptions
)
