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

// A discoveryState is what a directory has promised and learned before it had a replica id. It is on disk before an answer shows it.
// It is not part of the marker, which earlier versions must be able to read.
type discoveryState struct {
	Format  int          `json:"format"`
	Cluster string       `json:"cluster"`
	Address string       `json:"address"`
	DiskID  peer.Storage `json:"storage"`

	ClusterSeen    bool            `json:"heard,omitempty"`    // of a cluster, so it confirms nothing any more
	BootstrapID    string          `json:"founding,omitempty"` // the last one that it confirmed, or that of the cluster that admitted it
	InitialMembers []initialMember `json:"founders,omitempty"` // of the one that it confirmed, in the order of their ids
	CommonDiskIDs  []peer.Storage  `json:"kept,omitempty"`     // the storages that were in all that it ever confirmed

	Replica  uint64   `json:"replica,omitempty"`  // 0 until it is decided
	Replaces []uint64 `json:"replaces,omitempty"` // the members that had its address
	Used     bool     `json:"used,omitempty"`     // that replica has taken part, so this file alone does not start it again

	Sum string `json:"sum"` // CRC-32C of the above
}

// A initialMember is an initial member of a cluster that is bootstrapped from a list of addresses.
type initialMember struct {
	Address string       `json:"address"`
	DiskID  peer.Storage `json:"storage"`
}

// newDiscoveryState draws a storage.
func newDiscoveryState(cluster, address string, clusterSeen bool) discoveryState {
	f := discoveryState{Format: discoveryFormat, Cluster: cluster, Address: address, ClusterSeen: clusterSeen}
	_, _ = rand.Read(f.DiskID[:]) // never fails
	return f
}

// readDiscovery leaves d.discovery zero if there is no file.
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

func (f *discoveryState) header() (format int, sum *string) { return f.Format, &f.Sum }

var errDiscoveryDamaged = errors.New("damaged: its checksum is wrong, or it names no storage")

func decodeDiscovery(raw []byte) (discoveryState, error) {
	var f discoveryState
	if err := decodeChecksummed(raw, &f, discoveryFormat, errDiscoveryDamaged); err != nil {
		return discoveryState{}, err
	}
	if f.DiskID == (peer.Storage{}) {
		return discoveryState{}, errDiscoveryDamaged
	}
	return f, nil
}

// writeDiscovery replaces d.discovery once f is durable.
func (d *directory) writeDiscovery(f discoveryState) error {
	if err := writeChecksummed(d.file(discoveryName), &f, indentedJSON); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.discovery = f
	return nil
}

// matchingDiscovery returns the discovery that gave the marker its id, or zero.
func (d *directory) matchingDiscovery() discoveryState {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.discovery.Replica != d.marker.Replica || d.discovery.DiskID != d.marker.diskID() {
		return discoveryState{}
	}
	return d.discovery
}

// markDiscoveryUsed records that the id of the discovery, if there is one, is about to take part.
func (d *directory) markDiscoveryUsed() error {
	f := d.matchingDiscovery()
	if f.Replica == 0 || f.Used {
		return nil
	}
	f.Used = true
	return d.writeDiscovery(f)
}
