package lockfsm

import (
	"encoding/hex"
	"maps"
	"slices"

	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// bindDisk binds a replica ID to a disk ID, the random identifier of a replica's data directory. The first binding is
// final, because replica IDs are never reused.
//
// bindDisk emits an Effect (an output event) with the replica ID in N and the disk ID in Name. Its Cause is set if the
// replica ID is already bound to another disk. It emits nothing if the binding exists or the table is full.
func (f *FSM) bindDisk(replica uint64, diskID [16]byte) {
	e := Effect{Kind: diskBound, N: replica, Name: hex.EncodeToString(diskID[:])}
	switch known, ok := f.diskIDs[replica]; {
	case ok && known != diskID:
		e.Cause = causeOtherDisk
	case ok || len(f.diskIDs) >= wire.MaxDiskBindings:
		return
	default:
		f.diskIDs[replica] = diskID
		f.newDiskBindings = append(f.newDiskBindings, wire.DiskBinding{Replica: replica, DiskID: diskID})
	}
	f.emit(e)
}

// forgetReplica deletes the disk binding and the process record of a replica that has left the cluster. It does nothing
// while the replica has a session, whose locks must expire as usual.
func (f *FSM) forgetReplica(replica uint64) {
	if f.registry.ForgetReplica(replica) {
		delete(f.diskIDs, replica)
	}
}

// TakeDiskBindings returns the bindings added since the last call.
func (f *FSM) TakeDiskBindings() []wire.DiskBinding {
	added := f.newDiskBindings
	f.newDiskBindings = nil
	return added
}

func (f *FSM) diskBindingList() (list []wire.DiskBinding) {
	for _, id := range slices.Sorted(maps.Keys(f.diskIDs)) {
		list = append(list, wire.DiskBinding{Replica: id, DiskID: f.diskIDs[id]})
	}
	return list
}
