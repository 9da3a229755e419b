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

// A discovery is what a directory has promised and learned before it had a replica id. It is on disk before an answer shows it.
// It is not part of the marker, which earlier versions must be able to read.
type discovery struct {
	Format  int          `json:"format"`
	Cluster string       `json:"cluster"`
	Address string       `json:"address"`
	Storage peer.Storage `json:"storage"`

	Heard    bool           `json:"heard,omitempty"`    // of a cluster, so it confirms nothing any more
	Founding string         `json:"founding,omitempty"` // the last one that it confirmed, or that of the cluster that admitted it
	Founders []founder      `json:"founders,omitempty"` // of the one that it confirmed, in the order of their ids
	Kept     []peer.Storage `json:"kept,omitempty"`     // the storages that were in all that it ever confirmed

	Replica  uint64   `json:"replica,omitempty"`  // 0 until it is decided
	Replaces []uint64 `json:"replaces,omitempty"` // the members that had its address
	Used     bool     `json:"used,omitempty"`     // that replica has taken part, so this file alone does not start it again

	Sum string `json:"sum"` // CRC-32C of the above
}

// A founder is an initial member of a cluster that is bootstrapped from a list of addresses.
type founder struct {
	Address string       `json:"address"`
	Storage peer.Storage `json:"storage"`
}

// newDiscovery draws a storage.
func newDiscovery(cluster, address string, heard bool) discovery {
	f := discovery{Format: discoveryFormat, Cluster: cluster, Address: address, Heard: heard}
	_, _ = rand.Read(f.Storage[:]) // never fails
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
		return d.refusal(fmt.Errorf("%s: %w", d.file(discoveryName), err))
	}
	return nil
}

func (f *discovery) header() (format int, sum *string) { return f.Format, &f.Sum }

var errDiscoveryDamaged = errors.New("damaged: its checksum is wrong, or it names no storage")

func decodeDiscovery(raw []byte) (discovery, error) {
	var f discovery
	if err := decodeChecksummed(raw, &f, discoveryFormat, errDiscoveryDamaged); err != nil {
		return discovery{}, err
	}
	if f.Storage == (peer.Storage{}) {
		return discovery{}, errDiscoveryDamaged
	}
	return f, nil
}

// writeDiscovery replaces d.discovery once f is durable.
func (d *directory) writeDiscovery(f discovery) error {
	if err := writeChecksummed(d.file(discoveryName), &f, indentedJSON); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.discovery = f
	return nil
}

// discovered returns the discovery that gave the marker its id, or zero.
func (d *directory) discovered() discovery {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.discovery.Replica != d.marker.Replica || d.discovery.Storage != d.marker.storage() {
		return discovery{}
	}
	return d.discovery
}

// noteUsed records that the id of the discovery, if there is one, is about to take part.
func (d *directory) noteUsed() error {
	f := d.discovered()
	if f.Replica == 0 || f.Used {
		return nil
	}
	f.Used = true
	return d.writeDiscovery(f)
}
