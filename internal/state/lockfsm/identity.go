package lockfsm

import "github.com/quorumlock/quorumlock/internal/state/wire"

// setClusterID sets the cluster identity, a random ID that distinguishes the cluster from all others. Any replica may
// propose one, and the first in the log wins.
func (f *FSM) setClusterID(id wire.ClusterIdentity) {
	if f.clusterID.ID == ([16]byte{}) && id.ID != ([16]byte{}) {
		f.clusterID = id
	}
}

// Identity returns the cluster identity, or the zero value if it is not set yet.
func (v View) Identity() wire.ClusterIdentity { return v.f.clusterID }

// ClientAllocator returns a copy of the counters that assign a unique number to each client (a process without a
// replica).
func (v View) ClientAllocator() wire.ClientCounters { return v.f.clientAllocator }
