package replica

import (
	"crypto/rand"
	"errors"
	"fmt"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
)

const (
	discoveryName   = "discovery.json"
	discoveryFormat = 1
)

// A discoveryState is what package join, which defines the terms, has learned and agreed to for this directory. Each
// change is durable before a peer can learn of it. It is kept out of the manifest, which older releases must read.
type discoveryState struct {
	Format  int         `json:"format"`
	Cluster string      `json:"cluster"`
	Address string      `json:"address"`
	DiskID  peer.DiskID `json:"storage"`

	ClusterMayExist bool            `json:"heard,omitempty"`    // once set, no further bootstrap is confirmed
	BootstrapID     string          `json:"founding,omitempty"` // identifies the last confirmed bootstrap, or the joined cluster
	InitialMembers  []initialMember `json:"founders,omitempty"` // members of the confirmed bootstrap, in ID order
	CommonDiskIDs   []peer.DiskID   `json:"kept,omitempty"`     // disk IDs common to all bootstraps ever confirmed

	Replica       uint64   `json:"replica,omitempty"`  // assigned replica ID; 0 until decided
	Replaces      []uint64 `json:"replaces,omitempty"` // former members at this address
	ReplicaIDUsed bool     `json:"used,omitempty"`     // Raft messages may have been sent under this ID, so it cannot restart without its log

	Sum string `json:"sum"` // see checksummedFile
}

// An initialMember is a member of a cluster that is bootstrapped from Options.Peers.
type initialMember struct {
	Address string      `json:"address"`
	DiskID  peer.DiskID `json:"storage"`
}

// newDiscoveryState returns a state with a new random disk ID.
func newDiscoveryState(cluster, address string, clusterMayExist bool) discoveryState {
	f := discoveryState{Format: discoveryFormat, Cluster: cluster, Address: address, ClusterMayExist: clusterMayExist}
	_, _ = rand.Read(f.DiskID[:]) // never fails
	return f
}

// readDiscovery loads d.discovery. It leaves it zero if the file does not exist.
func (d *directory) readDiscovery() error {
	raw, found, err := readOptional(d.file(discoveryName))
	if !found {
		return err
	}
	if d.discovery, err = decodeDiscovery(raw); err != nil {
		return d.damageError(fmt.Errorf("%s: %w", d.file(discoveryName), err))
	}
	return nil
}

func (f *discoveryState) formatAndChecksum() (format int, sum *string) { return f.Format, &f.Sum }

var errDiscoveryDamaged = errors.New("damaged: its checksum is wrong, or it has no disk ID")

func decodeDiscovery(raw []byte) (discoveryState, error) {
	var f discoveryState
	if err := decodeChecksummed(raw, &f, discoveryFormat, errDiscoveryDamaged); err != nil {
		return discoveryState{}, err
	}
	if f.DiskID == (peer.DiskID{}) {
		return discoveryState{}, errDiscoveryDamaged
	}
	return f, nil
}

// Discovery returns the discovery state, which is zero if there is none.
func (d *directory) Discovery() discoveryState {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.discovery
}

// RenewDiskID begins a new discovery state with a new disk ID. It records that a cluster may exist, so that the
// directory will not bootstrap a second one.
func (d *directory) RenewDiskID() error {
	state := d.Discovery()
	return d.SetDiscovery(newDiscoveryState(state.Cluster, state.Address, true /* clusterMayExist */))
}

// SetDiscovery replaces the discovery state. Discovery returns f only once it is durable.
func (d *directory) SetDiscovery(f discoveryState) error {
	if err := writeChecksummed(d.file(discoveryName), &f, indentedJSON); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.discovery = f
	return nil
}

// discoveryStateIfCurrent returns the discovery state, or the zero value if that state is stale: its replica ID or disk
// ID differs from the manifest's.
func (d *directory) discoveryStateIfCurrent() discoveryState {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.discovery.Replica != d.identity.Replica || d.discovery.DiskID != d.identity.diskID() {
		return discoveryState{}
	}
	return d.discovery
}
