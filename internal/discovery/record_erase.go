package discovery

import (
	"errors"
	"fmt"

	"github.com/quorumlock/quorumlock/internal/discovery/timing"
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
	err := errors.Join(orphansErr, openErr, eraseErr)
	if err == nil {
		w.replica = nil
		w.isResuming = false
		return nil
	}

	// A list that is later than the record names every witness, and they accept too.
	in.mu.Lock()
	defer in.mu.Unlock()
	listAge := in.Uptime() - in.state.List.AskedAt
	mayHaveWitness := w.replica != nil && in.LeaseClock()-w.replica.LeaseClock-listAge < timing.WitnessesListed
	if mayHaveWitness || in.cfg.Engine.StaysListed || w.hasFormerListing {
		return fmt.Errorf("its former replica could still be resumed, so repair its directory or replace the instance: %w", err)
	}
	return nil
}

// eraseOrphanRecords erases the records in the temporary directories that this process has not taken over.
func (in *Instance) eraseOrphanRecords() error {
	in.mu.Lock()
	address := in.state.Address()
	in.mu.Unlock()
	if err := in.dir.EraseOrphanRecords(in.owner(address), in.cfg.Engine.NetNamespace); err != nil && in.cfg.Engine.StaysListed {
		return err
	}
	return nil
}
