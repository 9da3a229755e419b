package replica

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
)

const (
	discoveryName   = "discovery.json"
	discoveryFormat = 1
)

// A discoveryState is the content of discovery.json: what a Joiner learned and agreed to while it was obtaining a
// replica ID for this directory. To confirm a bootstrap is to agree to form a new cluster with a given set of
// directories, each identified by a random disk ID. Each change is durable before a peer can learn of it. The state is
// kept apart from the manifest (d.identity), which names the directory's replica and which older releases must be
// able to read.
//
// Several bootstraps may be confirmed in turn, if a peer's directory is replaced before the cluster forms. All these
// bootstraps must share one quorum of directories, so that only one cluster can result.
//
// The JSON keys use older terms, which are kept for compatibility.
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
	raw, err := os.ReadFile(d.file(discoveryName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrDirectory, err)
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

// writeDiscovery writes f to disk, and then stores it in d.discovery.
func (d *directory) writeDiscovery(f discoveryState) error {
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

// markReplicaIDUsed durably records that the replica ID obtained by discovery, if any, is about to exchange Raft
// messages.
func (d *directory) markReplicaIDUsed() error {
	f := d.discoveryStateIfCurrent()
	if f.Replica == 0 || f.ReplicaIDUsed {
		return nil
	}
	f.ReplicaIDUsed = true
	return d.writeDiscovery(f)
}
