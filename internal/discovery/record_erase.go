package discovery

import (
	"errors"
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/rules"
)

// eraseRecord keeps later processes from resuming a replica that the instance has given up for a founding, or that it has
// failed to find. askedAt is the uptime at which it requested the answer by which it has agreed to the founding.
func (in *Instance) eraseRecord(askedAt time.Duration) error {
	w := &in.recorder
	w.mu.Lock()
	defer w.mu.Unlock()
	if in.Ctx.Err() != nil { // the file may be closed
		return in.Err()
	}
	orphansErr := in.eraseOrphanRecords()
	ownErr := w.file.EraseAll(in.dir)
	if ownErr == nil {
		w.isResuming = false
	}

	in.mu.Lock()
	defer in.mu.Unlock()
	erasure := rules.Erasure{
		AskedAt:          askedAt,
		OwnIsErased:      ownErr == nil,
		Own:              w.file.Contents(),
		OrphansAreErased: orphansErr == nil,
	}
	if !rules.DecideErasure(in.state, erasure).Permits() {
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
