package replica

import "github.com/quorumlock/quorumlock/internal/pkg/errs"

// These errors are shared with the root package, which documents when each is returned. They keep their public names,
// so ErrMembers and ErrMember look alike although they are unrelated.
var (
	ErrDirectory = errs.ErrDirectory // the data directory cannot be used
	ErrWiped     = errs.ErrWiped     // the directory has lost state that its replica acknowledged
	ErrMembers   = errs.ErrMembers   // the replicas disagree about the initial members
	ErrMember    = errs.ErrMember    // a given replica cannot be added to the cluster
	ErrGroups    = errs.ErrGroups    // the number of Raft groups differs from the cluster's
	ErrOptions   = errs.ErrOptions   // the options are invalid
)
