package lockfsm

import (
	"encoding/hex"
	"maps"
	"slices"

	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// pair binds a replica id to a storage. The first pair of an id counts, for good: ids are
// never used twice.
func (f *FSM) pair(replica uint64, storage [16]byte) {
	e := Effect{Kind: paired, N: replica, Name: hex.EncodeToString(storage[:])}
	switch known, ok := f.pairs[replica]; {
	case ok && known != storage:
		e.Cause = causePaired
	case ok || len(f.pairs) >= wire.MaxPairs:
		return
	default:
		f.pairs[replica] = storage
		f.made = append(f.made, wire.Paired{Replica: replica, Storage: storage})
	}
	f.emit(e)
}

// TakePairs returns the pairs that are new since the last call.
func (f *FSM) TakePairs() []wire.Paired {
	made := f.made
	f.made = nil
	return made
}

func (f *FSM) pairList() (list []wire.Paired) {
	for _, id := range slices.Sorted(maps.Keys(f.pairs)) {
		list = append(list, wire.Paired{Replica: id, Storage: f.pairs[id]})
	}
	return list
}
