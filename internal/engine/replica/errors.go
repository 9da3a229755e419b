package replica

import "github.com/quorumlock/quorumlock/internal/pkg/errs"

// The errors of this package, which the root has too: it says there when each is returned.
var (
	ErrDirectory = errs.ErrDirectory
	ErrWiped     = errs.ErrWiped
	ErrMembers   = errs.ErrMembers
	ErrMember    = errs.ErrMember
	ErrGroups    = errs.ErrGroups
	ErrOptions   = errs.ErrOptions
)
