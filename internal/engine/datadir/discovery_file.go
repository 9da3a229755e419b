package datadir

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
)

const (
	discoveryName   = "discovery.json"
	discoveryFormat = 1
)

// A DiscoveryState is what package join, which defines the terms, has learned and agreed to for this directory. Each
// change is durable before a peer can learn of it. It is kept out of the manifest, which older releases must read.
type DiscoveryState struct {
	Format  int         `json:"format"`
	Cluster string      `json:"cluster"`
	Address string      `json:"address"`
	DiskID  peer.DiskID `json:"storage"`

	ClusterMayExist bool            `json:"heard,omitempty"`    // once set, no further bootstrap is confirmed
	BootstrapID     string          `json:"founding,omitempty"` // identifies the last confirmed bootstrap, or the joined cluster
	InitialMembers  []InitialMember `json:"founders,omitempty"` // members of the confirmed bootstrap, in ID order
	CommonDiskIDs   []peer.DiskID   `json:"kept,omitempty"`     // disk IDs common to all bootstraps ever confirmed

	Replica       uint64   `json:"replica,omitempty"`  // assigned replica ID; 0 until decided
	Replaces      []uint64 `json:"replaces,omitempty"` // former members at this address
	ReplicaIDUsed bool     `json:"used,omitempty"`     // Raft messages may have been sent under this ID, so it cannot restart without its log

	Sum string `json:"sum"` // see checksummedFile
}

// An InitialMember is a member of a cluster that is bootstrapped from Options.Peers.
type InitialMember struct {
	Address string      `json:"address"`
	DiskID  peer.DiskID `json:"storage"`
}

// newDiscoveryState returns a state with a new random disk ID.
func newDiscoveryState(cluster, address string, clusterMayExist bool) DiscoveryState {
	f := DiscoveryState{Format: discoveryFormat, Cluster: cluster, Address: address, ClusterMayExist: clusterMayExist}
	_, _ = rand.Read(f.DiskID[:]) // never fails
	return f
}

// readDiscovery loads d.discovery. It leaves it zero if the file does not exist.
func (d *Dir) readDiscovery() error {
	raw, found, err := readOptional(d.file(discoveryName))
	if !found {
		return err
	}
	if d.discovery, err = decodeDiscovery(raw); err != nil {
		return d.damageError(fmt.Errorf("%s: %w", d.file(discoveryName), err))
	}
	return nil
}

func (f *DiscoveryState) formatAndChecksum() (format int, sum *string) { return f.Format, &f.Sum }

var errDiscoveryDamaged = errors.New("damaged: its checksum is wrong, or it has no disk ID")

func decodeDiscovery(raw []byte) (DiscoveryState, error) {
	var f DiscoveryState
	if err := decodeChecksummed(raw, &f, discoveryFormat, errDiscoveryDamaged); err != nil {
		return DiscoveryState{}, err
	}
	if f.DiskID == (peer.DiskID{}) {
		return DiscoveryState{}, errDiscoveryDamaged
	}
	return f, nil
}

// Discovery returns the discovery state, which is zero if there is none.
func (d *Dir) Discovery() DiscoveryState {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.discovery
}

// RenewDiskID begins a new discovery state with a new disk ID. It records that a cluster may exist, so that the
// directory will not bootstrap a second one.
func (d *Dir) RenewDiskID() error {
	state := d.Discovery()
	return d.SetDiscovery(newDiscoveryState(state.Cluster, state.Address, true /* clusterMayExist */))
}

// SetDiscovery replaces the discovery state. Discovery returns f only once it is durable.
func (d *Dir) SetDiscovery(f DiscoveryState) error {
	if err := d.writeChecksummed(d.file(discoveryName), &f, indentedJSON); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.discovery = f
	return nil
}

// discoveryStateIfCurrent is Discovery, but returns zero if the state is that of another replica ID or disk ID.
func (d *Dir) discoveryStateIfCurrent() DiscoveryState {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.discovery.Replica != d.identity.Replica || d.discovery.DiskID != d.identity.diskID() {
		return DiscoveryState{}
	}
	return d.discovery
}

// StartDiscovery resumes the discovery state of an earlier start, or creates a new state.
func (d *Dir) StartDiscovery(cluster, address string) error {
	state := d.discovery
	if state.Cluster != cluster {
		state = newDiscoveryState(cluster, address, false /* clusterMayExist */)
	} else if state.ReplicaIDUsed || !hostport.Same(state.Address, address) {
		// The directory needs a new disk ID. Either it has run as a replica and has since lost its log, or its address
		// has changed, so it may be a copy of another process's directory.
		state = newDiscoveryState(cluster, address, state.ClusterMayExist || state.BootstrapID != "")
	}
	if d.identity.Replica != 0 && d.identity.diskID() != state.DiskID {
		if err := d.discard(); err != nil {
			return err
		}
	}
	return d.SetDiscovery(state)
}

// recordInitialDiskIDs records in the peer store which disk ID belongs to each initial replica ID, as all members
// confirmed during discovery. It runs before the first handshake, so the bindings do not depend on the log, and a
// member that is lost before its first handshake is still known by its address. A replica that joined records only its
// own binding, which is already in the cluster's log. Handshakes compare bindings, so another cluster that uses the
// same replica ID cannot mistake this replica for its own member.
func (d *Dir) recordInitialDiskIDs(store *peer.Store) error {
	self, state := d.identity.Replica, d.discoveryStateIfCurrent()
	bindings := make(map[uint64]peer.DiskID)
	if state.Replica == self {
		bindings[self] = state.DiskID
	}
	for i, member := range state.InitialMembers {
		id := uint64(i + 1)
		if bindings[id] = member.DiskID; id == self {
			continue
		}
		if err := store.AddAddress(context.Background(), id, member.Address, time.Now()); err != nil {
			return dirError(err)
		}
	}
	_, err := store.Bind(self, bindings)
	return dirError(err)
}
