package discovery

import (
	"errors"
	"fmt"

	"github.com/quorumlock/quorumlock/internal/discovery/rules"
)

// eraseRecord keeps later processes from resuming a replica that the instance has given up for a founding, or that it has
// failed to find.
func (in *Instance) eraseRecord() error {
	w := &in.recorder
	w.mu.Lock()
	defer w.mu.Unlock()
	if in.Ctx.Err() != nil { // the file may be closed
		return in.Err()
	}
	orphansErr := in.eraseOrphanRecords()
	openErr := w.file.OpenUnread(in.dir)
	eraseErr := w.file.Erase()
	ownErr := errors.Join(openErr, eraseErr)
	if ownErr == nil {
		w.replica = nil
		w.isResuming = false
	}

	in.mu.Lock()
	defer in.mu.Unlock()
	erasure := rules.Erasure{
		OwnIsErased:      ownErr == nil,
		OrphansAreErased: orphansErr == nil,
		Replica:          w.replica,
		HasFormerListing: w.hasFormerListing,
	}
	if !rules.DecideErasure(in.state, in.now(), erasure).Permits() {
		return fmt.Errorf("its former replica could still be resumed, so repair its directory or replace the instance: %w", errors.Join(orphansErr, ownErr))
	}
	return nil
}

// eraseOrphanRecords erases the records in the temporary directories that this process has not taken over.
func (in *Instance) eraseOrphanRecords() error {
	in.mu.Lock()
	address := in.state.Address()
	in.mu.Unlock()
	return in.dir.EraseOrphanRecords(in.owner(address), in.cfg.Engine.NetNamespace)
}
